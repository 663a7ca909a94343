/* watch.c - etcd's Watch call, a stream that carries many watches.
 *
 * Requests are handled in order. A create request waits for its audit line, if any, and for a
 * linearizable read. A progress request may wait for a causal read. Later requests wait behind
 * them. A client resumes after the last revision that it was told, so no message may have a
 * revision above an event that is still to come, or below one that has been sent.
 */

#include <search.h>

#include "call.h"
#include "trilith/base/alloc.h"

#define NO_WATCH (-1)        /* the id in a response that concerns no single watch */
#define NOTIFY_NS 900000000u /* a little less than the time between two ticks of a stream */
/* The events of a fragment have at most this size, unless it has only one event. gRPC's clients
 * refuse messages above 4 MiB by default. */
#define FRAGMENT_BYTES (1024u * 1024u)
#define RESPONSE_OVERHEAD_BYTES 256u /* the usual size of a response without its events */
#define TREE_NODE_BYTES 160u         /* the memory of a watch in the tree of ids and in the node */

struct watches;

struct etcd_watch {
    int64_t id;
    struct watches *watches;
    struct node_watch node_watch;
    int64_t start;               /* the first revision that the client wants */
    uint64_t told;               /* the revision of the last message sent to the client */
    uint64_t sent_ns;            /* the time of that message, or of the watch's creation */
    uint64_t compacted_revision; /* the compacted revision at the watch's creation */
    bool has_id;
    bool wants_progress;
    bool wants_fragments;
    bool skips[2]; /* the event types to skip, indexed by Etcd__Filter */
    h2o_linklist_t link;
    h2o_linklist_t blocked;
    uint8_t bounds[];
};

struct watches {
    struct call_stream stream;
    struct etcd_call *call;
    void *by_id; /* the watches, in a tsearch() tree by id */
    h2o_linklist_t all;
    h2o_linklist_t blocked; /* watches that wait because the stream is full or lacks memory */
    size_t held_bytes;
    int64_t next_id;
    struct etcd_watch *created; /* the new watch that waits for the log or `read`, or NULL */
    bool is_reading;            /* true while a request waits for `read` */
    struct node_read read;
    uint64_t progress_revision; /* the revision that a progress_request waits for, or 0 */
    uint64_t notify_ns;
    uint64_t rights_revision; /* the revision of the token cache at the last check_rights() */
};

static struct node *node_of(const struct watches *watches)
{
    return watches->call->exchange->server->node;
}

static int compare_ids(const void *a, const void *b)
{
    return TL_COMPARE(*(const int64_t *)a, *(const int64_t *)b);
}

static struct etcd_watch *find_watch(const struct watches *watches, int64_t id)
{
    struct etcd_watch **found = tfind(&id, &watches->by_id, compare_ids);
    return found != NULL ? *found : NULL;
}

static size_t bytes_of_watch(const struct event_filter *filter)
{
    return sizeof(struct etcd_watch) + TREE_NODE_BYTES + filter->start.count + filter->end.count;
}

static void destroy_watch(struct etcd_watch *watch)
{
    struct watches *watches = watch->watches;
    if (h2o_linklist_is_linked(&watch->link)) {
        h2o_linklist_unlink(&watch->link);
        (void)tdelete(watch, &watches->by_id, compare_ids);
    }
    if (h2o_linklist_is_linked(&watch->blocked)) h2o_linklist_unlink(&watch->blocked);
    node_watch_close(node_of(watches), &watch->node_watch);
    (void)call_hold(watches->call, &watches->held_bytes,
                    watches->held_bytes - bytes_of_watch(&watch->node_watch.filter));
    free(watch);
}

static void on_stop(struct etcd_call *call)
{
    struct watches *watches = call->state;
    if (watches->is_reading) node_read_cancel(node_of(watches), &watches->read);
    exchange_drop_reads(call->exchange);
    if (watches->created != NULL) destroy_watch(TL_TAKE(&watches->created));
    for (h2o_linklist_t *link = watches->all.next; link != &watches->all;) {
        struct etcd_watch *watch = TL_CONTAINER_OF(link, struct etcd_watch, link);
        link = link->next;
        destroy_watch(watch);
    }
}

/* ---- responses; each of these functions may stop the stream, which destroys all watches ---- */

static Etcd__WatchResponse make_response(struct watches *watches, int64_t id, uint64_t revision)
{
    Etcd__WatchResponse response = ETCD__WATCH_RESPONSE__INIT;
    response.header = call_header(watches->call, revision);
    response.watch_id = id;
    return response;
}

static void send_canceled(struct watches *watches, Etcd__WatchResponse *response)
{
    response->canceled = true;
    call_stream_send(watches->call, response);
}

static void refuse_create(struct watches *watches, const char *reason)
{
    uint64_t revision = watches->call->exchange->is_admitted ? call_revision(watches->call) : 0;
    Etcd__WatchResponse response = make_response(watches, NO_WATCH, revision);
    response.created = true;
    response.cancel_reason = (char *)reason;
    send_canceled(watches, &response);
}

static void cancel_compacted(struct etcd_watch *watch, uint64_t first)
{
    struct watches *watches = watch->watches;
    Etcd__WatchResponse response = make_response(watches, watch->id, 0);
    response.compact_revision = (int64_t)TL_MAX(first, 1u);
    destroy_watch(watch);
    send_canceled(watches, &response);
}

/* ---- events ---- */

static struct scan_range range_of(const struct etcd_watch *watch)
{
    return (struct scan_range){.start = watch->node_watch.filter.start,
                               .end = watch->node_watch.filter.end};
}

/* Ends the stream and returns false if the caller's token has been removed or has lost its
 * right. */
static bool is_still_allowed(const struct etcd_watch *watch)
{
    struct etcd_call *call = watch->watches->call;
    const struct scan_range range = range_of(watch);
    enum refusal refusal = exchange_check_again(call->exchange, &range);
    if (refusal != REFUSAL_NONE) call_stream_fail(call, failure_of_refusal(refusal));
    return refusal == REFUSAL_NONE;
}

/* Ends the stream and returns false if the caller's token has been removed. Any token may learn
 * the revision, so rights are not checked. */
static bool check_caller(struct etcd_call *call)
{
    enum refusal refusal = exchange_identify_again(call->exchange);
    if (refusal != REFUSAL_NONE) call_stream_fail(call, failure_of_refusal(refusal));
    return refusal == REFUSAL_NONE;
}

/* Ends the stream and returns false if a change of the caller's roles has taken away the right to
 * one of its watches, which may never have an event. Call it after check_caller(). */
static bool check_rights(struct watches *watches)
{
    const struct exchange *exchange = watches->call->exchange;
    if (watches->rights_revision == exchange->server->tokens.revision) return true;
    watches->rights_revision = exchange->server->tokens.revision;

    for (h2o_linklist_t *link = watches->all.next; link != &watches->all; link = link->next) {
        const struct scan_range range = range_of(TL_CONTAINER_OF(link, struct etcd_watch, link));
        if (exchange_allows_range(exchange, RIGHT_READ, &range)) continue;
        call_stream_end(watches->call, ETCD_DENIED);
        return false;
    }
    return true;
}

static void resume(struct etcd_watch *watch)
{
    struct http_server *server = watch->watches->call->exchange->server;
    if (node_watch_resume(server->node, &watch->node_watch)) pump_wake(server->pump);
}

static void add_event(struct text *text, enum encoding encoding, const struct event *event)
{
    Etcd__KeyValue row = ETCD__KEY_VALUE__INIT;
    Etcd__KeyValue previous;
    Etcd__Event message = ETCD__EVENT__INIT;
    message.kv = &row;
    if (event->row.count > 0) {
        key_value_of_event(&row, event->key, event->row);
    } else {
        message.type = ETCD__EVENT__TYPE__DELETE;
        row.key = field_of_bytes(event->key);
        row.mod_revision = (int64_t)event->revision;
    }
    if (event->previous.count > 0) {
        key_value_of_event(&previous, event->key, event->previous);
        message.prev_kv = &previous;
    }
    message_add_element(text, encoding, FIELD_EVENTS, &message.base);
}

static void add_events_response(const struct etcd_watch *watch, struct text *responses,
                                struct bytes elements, bool is_fragment)
{
    Etcd__WatchResponse response = make_response(watch->watches, watch->id, watch->told);
    response.fragment = is_fragment;
    message_set_elements(responses->pool, &response.base, FIELD_EVENTS, elements);
    call_stream_encode(watch->watches->call, responses, &response);
}

/* Sends the events in one response, or in fragments. Only the last revision of the events can be
 * large, so all fragments have the same header. */
static void on_events(struct node_watch *node_watch, uint32_t place, struct bytes events)
{
    struct etcd_watch *watch = TL_CONTAINER_OF(node_watch, struct etcd_watch, node_watch);
    struct etcd_call *call = watch->watches->call;
    (void)place;
    if (!is_still_allowed(watch)) return;

    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    struct text text = text_make(&pool, events.count);
    struct text responses = text_make(&pool, events.count + RESPONSE_OVERHEAD_BYTES);
    size_t begin = 0; /* the offset in `text` of the first event that is not in a response yet */
    struct reader reader = reader_make(events);
    for (struct event event; event_next(&reader, &event);) {
        if (watch->skips[event.row.count > 0 ? ETCD__FILTER__NOPUT : ETCD__FILTER__NODELETE])
            continue;
        /* As in etcd, a watch that starts at the compacted revision gets no earlier value. */
        if (event.revision <= watch->compacted_revision) event.previous.count = 0;
        size_t end = text.count;
        add_event(&text, call->encoding, &event);
        watch->told = event.revision;
        if (watch->wants_fragments && end > begin && text.count - begin > FRAGMENT_BYTES) {
            add_events_response(watch, &responses, bytes_make(text.data + begin, end - begin),
                                true);
            begin = end;
        }
    }

    resume(watch);
    if (text.count > 0) {
        watch->sent_ns = clock_boottime_ns();
        add_events_response(watch, &responses, bytes_skip(text_bytes(&text), begin), false);
        call_stream_send_encoded(call, text_bytes(&responses));
    }
    h2o_mem_clear_pool(&pool);
}

static bool is_blocked(struct node_watch *node_watch, size_t events_bytes)
{
    struct etcd_watch *watch = TL_CONTAINER_OF(node_watch, struct etcd_watch, node_watch);
    struct etcd_call *call = watch->watches->call;
    if (!call_stream_is_full(call) && !call_stream_await_memory(call, events_bytes)) return false;
    h2o_linklist_insert(&watch->watches->blocked, &watch->blocked);
    return true;
}

static void on_end(struct node_watch *node_watch, enum tl_err err)
{
    struct etcd_watch *watch = TL_CONTAINER_OF(node_watch, struct etcd_watch, node_watch);
    struct etcd_call *call = watch->watches->call;
    if (err != TL_ERR_COMPACTED) {
        call_stream_end(call, ETCD_NOT_EXECUTED);
        return;
    }
    const struct history *history = node_history(node_of(watch->watches), NODE_DATA_GROUP);
    uint64_t first = history != NULL ? history_first_shared(history) : 0;
    cancel_compacted(watch, TL_MAX(first, TL_MAX(watch->told, (uint64_t)watch->start) + 1));
}

/* ---- progress ---- */

static uint64_t position_of(const struct etcd_watch *watch)
{
    return node_watch_position(node_of(watch->watches), &watch->node_watch, 0);
}

/* Returns whether the watch should be notified of its position: at once if that has risen, and
 * otherwise after an interval of silence, which shows the client that its stream works. */
static bool is_notification_due(const struct etcd_watch *watch, uint64_t position, uint64_t now_ns)
{
    const struct http_server *server = watch->watches->call->exchange->server;
    if (!watch->wants_progress || position < TL_MAX(watch->told, (uint64_t)watch->start - 1))
        return false;
    return (position > watch->told && position >= (uint64_t)watch->start) ||
           now_ns >= watch->sent_ns + server->options.progress_interval_ns;
}

static void maybe_notify(struct watches *watches)
{
    uint64_t now_ns = clock_boottime_ns();
    if (now_ns < watches->notify_ns) return;
    watches->notify_ns = now_ns + NOTIFY_NS;
    /* A client of etcd expects to resume a watch, however long it has been open. */
    if (!h2o_linklist_is_empty(&watches->all))
        node_demand_history(node_of(watches), NODE_HISTORY_READ);
    if (!check_caller(watches->call) || !check_rights(watches)) return;
    for (h2o_linklist_t *link = watches->all.next; link != &watches->all; link = link->next) {
        struct etcd_watch *watch = TL_CONTAINER_OF(link, struct etcd_watch, link);
        uint64_t position = position_of(watch);
        if (call_stream_is_full(watches->call)) return;
        if (!is_notification_due(watch, position, now_ns)) continue;
        watch->told = position;
        watch->sent_ns = now_ns;
        Etcd__WatchResponse response = make_response(watches, watch->id, position);
        call_stream_send(watches->call, &response);
        if (watches->stream.is_stopped) return;
    }
}

/* Responds to a pending progress_request once all watches have caught up. The client moves all
 * watches to the response's revision, so the response also waits until it cannot move a watch to
 * before its start. */
static void maybe_respond_progress(struct watches *watches)
{
    if (watches->progress_revision == 0 || call_stream_is_full(watches->call)) return;
    uint64_t applied = call_revision(watches->call);
    uint64_t revision = applied;
    uint64_t lowest = watches->progress_revision;
    for (h2o_linklist_t *link = watches->all.next; link != &watches->all; link = link->next) {
        const struct etcd_watch *watch = TL_CONTAINER_OF(link, struct etcd_watch, link);
        revision = TL_MIN(revision, position_of(watch));
        lowest = TL_MAX(lowest, TL_MAX(watch->told, (uint64_t)watch->start - 1));
    }

    if (revision < lowest) {
        /* A watch may catch up without a message, after which nothing else would call this
         * function. */
        if (applied >= lowest) stream_tick_soon(watches->call->exchange);
        return;
    }

    watches->progress_revision = 0;
    for (h2o_linklist_t *link = watches->all.next; link != &watches->all; link = link->next) {
        TL_CONTAINER_OF(link, struct etcd_watch, link)->told = revision;
    }
    Etcd__WatchResponse response = make_response(watches, NO_WATCH, revision);
    call_stream_send(watches->call, &response);
}

/* ---- requests that wait for a read ---- */

static void proceed(struct etcd_call *call);

static const char full_reason[] =
    "rpc error: code = ResourceExhausted desc = etcdserver: too many requests";

static void open_watch(struct watches *watches, struct etcd_watch *watch)
{
    struct node *node = node_of(watches);
    const struct group_state *state = node_applied_state(node, NODE_DATA_GROUP);
    if (watch->start == 0) watch->start = (int64_t)state->revision + 1;
    bool is_compacted = watch->start < 0 || (uint64_t)watch->start < state->compacted_revision;
    uint64_t position = TL_MAX((uint64_t)watch->start - 1, 1u); /* revision 1 has no events */
    enum tl_err err = is_compacted ? TL_OK : node_watch_open(node, &watch->node_watch, &position);
    if (err != TL_OK) {
        destroy_watch(watch);
        if (err == TL_ERR_FULL) {
            refuse_create(watches, full_reason);
        } else {
            call_stream_end(watches->call, ETCD_NOT_EXECUTED);
        }
        return;
    }

    if (!watch->has_id) {
        while (find_watch(watches, watches->next_id) != NULL) watches->next_id++;
        watch->id = watches->next_id++;
    }
    void *inserted = tsearch(watch, &watches->by_id, compare_ids);
    TL_ASSERT(inserted != NULL);
    h2o_linklist_insert(&watches->all, &watch->link);

    watch->sent_ns = clock_boottime_ns();
    Etcd__WatchResponse response = make_response(watches, watch->id, state->revision);
    response.created = true;
    call_stream_send(watches->call, &response);
    if (watches->stream.is_stopped) return;

    node_demand_history(node, NODE_HISTORY_READ);
    if (is_compacted) {
        cancel_compacted(watch, state->compacted_revision);
        return;
    }
    watch->compacted_revision = state->compacted_revision;
    resume(watch);
}

static void on_read_ready(struct node_read *read, enum tl_err err)
{
    struct watches *watches = TL_CONTAINER_OF(read, struct watches, read);
    watches->is_reading = false;
    if (err != TL_OK || !node_read_is_valid(node_of(watches), read)) {
        call_stream_end(watches->call, ETCD_NOT_EXECUTED);
    } else if (watches->created != NULL) {
        open_watch(watches, TL_TAKE(&watches->created));
    } else {
        watches->progress_revision = call_revision(watches->call);
    }
    if (!watches->stream.is_stopped) proceed(watches->call);
}

/* Starts a read, after which on_read_ready() finishes the request. Returns true if the read is
 * ready at once, so that on_read_ready() will not be called. */
static bool begin_read(struct watches *watches, enum node_consistency consistency,
                       uint64_t causal_token_us)
{
    struct http_server *server = watches->call->exchange->server;
    watches->read = (struct node_read){
        .group = NODE_DATA_GROUP,
        .consistency = consistency,
        .causal_token_us = causal_token_us,
        .deadline_ns = clock_boottime_ns() + STREAM_LEADER_WAIT_NS,
        .awaits_leader = true,
        .on_ready = on_read_ready,
    };

    bool is_ready;
    if (node_read(server->node, &watches->read, &is_ready) != TL_OK) {
        call_stream_end(watches->call, ETCD_NOT_EXECUTED);
        return false;
    }
    watches->is_reading = !is_ready;
    pump_wake(server->pump);
    return is_ready;
}

/* A follower usually responds to a write before it applies the write, whereas etcd applies it
 * first. So a progress request waits for the writes to which this node has responded. */
static void begin_progress(struct watches *watches)
{
    const struct http_server *server = watches->call->exchange->server;
    uint64_t written_us = server->written_time_us;
    if (node_applied_time_us(server->node, NODE_DATA_GROUP) >= written_us ||
        begin_read(watches, NODE_CAUSAL, written_us))
        watches->progress_revision = call_revision(watches->call);
}

/* Allocates a watch for a create request. Returns NULL if memory is short. */
static struct etcd_watch *create_watch(struct watches *watches, const Etcd__WatchCreate *request,
                                       struct key_range range)
{
    struct event_filter filter = {
        .start = range.start, .end = range.end, .has_previous = request->prev_kv};
    if (!call_hold(watches->call, &watches->held_bytes,
                   watches->held_bytes + bytes_of_watch(&filter)))
        return NULL;

    /* The watch outlives the request, so it gets its own copy of the bounds. */
    struct etcd_watch *watch = xmalloc(sizeof *watch + range.start.count + range.end.count);
    filter.start.data = watch->bounds;
    filter.end.data = watch->bounds + range.start.count;
    *watch = (struct etcd_watch){
        .id = request->watch_id,
        .watches = watches,
        .node_watch = {.filter = filter,
                       .first_group = NODE_DATA_GROUP,
                       .groups_count = 1,
                       .on_events = on_events,
                       .is_blocked = is_blocked,
                       .on_end = on_end},
        .start = request->start_revision,
        .has_id = request->watch_id != 0,
        .wants_progress = request->progress_notify,
        .wants_fragments = request->fragment,
    };
    memcpy(watch->bounds, range.start.data, range.start.count);
    if (range.end.count > 0)
        memcpy(watch->bounds + range.start.count, range.end.data, range.end.count);

    for (size_t i = 0; i < request->n_filters; i++) {
        if ((unsigned)request->filters[i] < TL_COUNT_OF(watch->skips))
            watch->skips[request->filters[i]] = true;
    }
    return watch;
}

static const char denied_reason[] =
    "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

/* Returns why the watch is refused, or NULL. */
static const char *check_create(const struct watches *watches, const Etcd__WatchCreate *request,
                                struct bytes key, struct key_range range)
{
    struct exchange *exchange = watches->call->exchange;
    if (exchange_check_again(exchange, &(struct scan_range){.start = range.start,
                                                            .end = range.end}) != REFUSAL_NONE) {
        return denied_reason;
    }
    struct bytes end = bytes_of_field(request->range_end);
    bool has_end = end.count > 1 || (end.count == 1 && end.data[0] != 0);
    if (has_end && bytes_compare(key, end) >= 0) return "mvcc: watcher range is empty";
    bool is_duplicate = request->watch_id != 0 && find_watch(watches, request->watch_id) != NULL;
    return is_duplicate ? "mvcc: duplicate watch ID provided on the WatchStream" : NULL;
}

static void on_create_logged(struct exchange *exchange, bool is_written)
{
    struct etcd_call *call = call_of(exchange);
    if (is_written) {
        (void)begin_read(call->state, NODE_LINEARIZABLE, 0); /* never ready at once */
    } else {
        call_stream_fail(call, failure_of_refusal(REFUSAL_AUDIT_LOG));
    }
}

static void begin_create(struct watches *watches, const Etcd__WatchCreate *request,
                         h2o_mem_pool_t *pool)
{
    struct bytes key = request->key.len > 0 ? bytes_of_field(request->key) : bytes_make("", 1);
    struct key_range range = key_range_make(pool, field_of_bytes(key), request->range_end);
    const char *reason = check_create(watches, request, key, range);
    if (reason == denied_reason && exchange_precedes_confirmation(watches->call->exchange)) {
        /* A client resumes the watches of a stream that has ended, but never a refused watch. */
        call_stream_end(watches->call, ETCD_UNCONFIRMED);
        return;
    }
    if (reason != NULL) {
        refuse_create(watches, reason);
        return;
    }
    watches->created = create_watch(watches, request, range);
    if (watches->created == NULL) {
        call_stream_end(watches->call, ETCD_NOT_EXECUTED);
        return;
    }
    struct exchange *exchange = watches->call->exchange;
    call_note_read(watches->call, range);
    if (exchange_log_reads(exchange, on_create_logged)) on_create_logged(exchange, true);
}

/* ---- requests ---- */

static void cancel(struct watches *watches, int64_t id)
{
    struct etcd_watch *watch = find_watch(watches, id);
    if (watch == NULL) return;
    destroy_watch(watch);
    Etcd__WatchResponse response = make_response(watches, id, call_revision(watches->call));
    send_canceled(watches, &response);
}

/* Handles the next request of the stream. Returns false if no request can be handled now. */
static bool handle_next(struct watches *watches, h2o_mem_pool_t *pool)
{
    if (watches->is_reading || watches->created != NULL) return false;
    const Etcd__WatchRequest *request = call_stream_read(watches->call, pool);
    if (request == NULL || !check_caller(watches->call)) return false;
    if (request->is_case == ETCD__WATCH_REQUEST__IS_CREATE_REQUEST) {
        begin_create(watches, request->create_request, pool);
    } else if (request->is_case == ETCD__WATCH_REQUEST__IS_CANCEL_REQUEST) {
        cancel(watches, request->cancel_request->watch_id);
    } else if (request->is_case == ETCD__WATCH_REQUEST__IS_PROGRESS_REQUEST) {
        begin_progress(watches);
    }
    return true;
}

/* Ends a stream that can have no further response. Java's client half-closes a stream instead of
 * canceling it, and the gateway's clients notice a canceled watch only by the end of the stream. */
static void maybe_end(struct watches *watches)
{
    if (watches->stream.has_input_ended && h2o_linklist_is_empty(&watches->all) &&
        watches->progress_revision == 0)
        call_stream_end(watches->call, ETCD_OK);
}

static void proceed(struct etcd_call *call)
{
    struct watches *watches = call->state;
    while (!h2o_linklist_is_empty(&watches->blocked) && !call_stream_is_full(call)) {
        struct etcd_watch *watch =
            TL_CONTAINER_OF(watches->blocked.next, struct etcd_watch, blocked);
        h2o_linklist_unlink(&watch->blocked);
        resume(watch);
    }
    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    while (handle_next(watches, &pool)) h2o_mem_clear_pool(&pool);
    h2o_mem_clear_pool(&pool);
    maybe_notify(watches);
    maybe_respond_progress(watches);
    maybe_end(watches);
}

/* Serves a caller who has to log in again. Like etcd, it refuses each watch and not the stream,
 * because only that makes Java's client fetch a new token. */
static void refuse_all(struct etcd_call *call)
{
    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    for (const Etcd__WatchRequest *request; (request = call_stream_read(call, &pool)) != NULL;) {
        if (request->is_case == ETCD__WATCH_REQUEST__IS_CREATE_REQUEST) {
            refuse_create(
                call->state,
                "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token");
        }
        h2o_mem_clear_pool(&pool);
    }
    h2o_mem_clear_pool(&pool);
    maybe_end(call->state);
}

void serve_watch(struct etcd_call *call)
{
    struct watches *watches = exchange_alloc(call->exchange, sizeof *watches);
    *watches = (struct watches){.stream = {.proceed = proceed, .on_stop = on_stop}, .call = call};
    if (!call->exchange->is_admitted) {
        call->exchange->server->counters.denials[REFUSAL_TICKET_ENDED]++;
        watches->stream.proceed = refuse_all;
    }
    h2o_linklist_init_anchor(&watches->all);
    h2o_linklist_init_anchor(&watches->blocked);
    call->state = watches;
    call_stream_begin(call, &watches->stream);
}
