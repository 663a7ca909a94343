/* lock.c - op=lock and op=unlock of /v1/kv/{key}: a request that waits for a lock.
 *
 *   COMMAND_LOCK -> watch the entry ahead -> watch the lock's key -> respond
 *        ^                  |                         |
 *        +------------------+-------------------------+
 *         a renewal is due, or an event leaves the state of the queue in doubt
 *
 * The place in the queue is a part of the replicated state (kv_waiters.c). It therefore outlives
 * the request, and the client can continue to wait on any node. A missed event delays a waiter only
 * until its next renewal.
 *
 * Each request executes a COMMAND_LOCK before it can see a hand-over. So the lock's TTL begins
 * after the client has sent the request, however long earlier requests have waited.
 */

#include "kv.h"

#include <ctype.h>

#include "trilith/base/alloc.h"
#include "trilith/base/duration.h"
#include "trilith/kv/waiters.h"

#define HOLDER_TYPE "text/plain; holder=" /* the content type of a lock, before the holder's id */
#define HOLDER_BYTES_MIN 16u
#define HOLDER_BYTES_MAX 64u
#define LOCK_WAIT_S_MAX 86400u
constexpr uint64_t NS_PER_MS = 1'000'000;
constexpr uint64_t NS_PER_S = 1'000'000'000;

struct lock_waiter {
    struct exchange *exchange;
    struct command command;
    uint64_t end_ns;     /* the end of the wait */
    uint64_t renewal_ns; /* the time at which the place has to be renewed */
    bool is_creator;     /* true if this request has created the lock or the place */

    /* The state between two commands. */
    uint64_t predecessor; /* the lease of the watched entry; 0 if the lock's key is watched */
    bool is_predecessor_managed;
    struct node_watch watch;
    uv_timer_t *timer;   /* owned; not in the pool, because libuv closes it in a later turn */
    h2o_linklist_t link; /* in server->lock_waiters */
    struct key_copy watch_start, watch_end;
};

static void send_command(struct lock_waiter *waiter);

/* ---- waiting between two commands ---- */

static void on_timer_closed(uv_handle_t *timer)
{
    free(timer);
}

static void stop_waiting(struct exchange *exchange)
{
    struct lock_waiter *waiter = exchange->handler_state;
    node_watch_close(exchange->server->node, &waiter->watch);
    uv_close((uv_handle_t *)TL_TAKE(&waiter->timer), on_timer_closed);
    h2o_linklist_unlink(&waiter->link);
}

/* Ends the wait. Returns false after a response, if the caller may no longer use the lock. */
static bool wake(struct lock_waiter *waiter)
{
    struct exchange *exchange = waiter->exchange;
    stop_waiting(exchange);
    exchange_wait_end(exchange);
    exchange->is_unlimited = false;
    exchange->begun_ns = clock_boottime_ns(); /* The wait is not a part of the node's latency. */

    enum refusal refusal = exchange_identify_again(exchange);
    if (refusal == REFUSAL_NONE && !exchange_may_write(exchange, exchange->key))
        refusal = REFUSAL_WRITE_RIGHT;
    if (refusal != REFUSAL_NONE) respond_denial(exchange, refusal);
    return refusal == REFUSAL_NONE;
}

static void respond_acquired(const struct lock_waiter *waiter, uint64_t revision, uint64_t version)
{
    struct exchange *exchange = waiter->exchange;
    respond_etag(exchange, revision);
    struct text text = text_make(exchange->pool, 96 + 2 * exchange->key.count);
    json_begin_document(&text);
    item_add_key(&text, exchange->key);
    json_write_u64(&text, "revision", revision);
    json_write_u64(&text, "version", version);
    json_end_object(&text);
    respond_json(exchange, waiter->is_creator ? 201 : 200, &text);
}

static void on_timer(uv_timer_t *timer)
{
    struct lock_waiter *waiter = timer->data;
    if (!wake(waiter)) return;
    if (waiter->end_ns <= waiter->renewal_ns) {
        respond_refusal(waiter->exchange, REFUSAL_LOCK_HELD);
    } else {
        send_command(waiter);
    }
}

static void watch_from(struct lock_waiter *waiter, struct bytes key, uint64_t revision);

/* Handles a change of the entry ahead. A command that has removed a managed entry has handed over
 * the lock if it was free, so the lock's key shows the rest. */
static void on_predecessor_changed(struct lock_waiter *waiter, const struct event *event)
{
    if (waiter->is_predecessor_managed && event->row.count == 0 && !event->is_expired) {
        node_watch_close(waiter->exchange->server->node, &waiter->watch);
        waiter->predecessor = 0;
        watch_from(waiter, waiter->exchange->key, event->revision - 1);
    } else if (wake(waiter)) {
        send_command(waiter);
    }
}

/* Handles the latest change of the lock's key. */
static void on_lock_changed(struct lock_waiter *waiter, const struct event *event)
{
    struct exchange *exchange = waiter->exchange;
    struct row_header header;
    bool exists = event->row.count > 0 && row_decode(event->row, false, &header) == TL_OK;
    if (exists &&
        !bytes_equal(row_content_type(event->row, &header), waiter->command.content_type)) {
        if (node_watch_resume(exchange->server->node, &waiter->watch))
            pump_wake(exchange->server->pump);
        return;
    }

    /* A hand-over grants the TTL of the entry. A command extends that to a longer TTL. */
    if (!wake(waiter)) return;
    if (exists && waiter->command.ttl_s <= WAITER_TTL_S_MAX) {
        exchange_set_position(exchange, event->revision, header.time_us);
        respond_acquired(waiter, event->revision, header.version);
    } else {
        send_command(waiter);
    }
}

static void on_events(struct node_watch *watch, uint32_t, struct bytes events)
{
    struct lock_waiter *waiter = watch->context;
    struct reader reader = reader_make(events);
    struct event last = {};
    for (struct event event; event_next(&reader, &event);) last = event;
    (waiter->predecessor != 0 ? on_predecessor_changed : on_lock_changed)(waiter, &last);
}

/* The next command shows whether the node can still serve the request. */
static void on_watch_ended(struct node_watch *watch, enum tl_err)
{
    struct lock_waiter *waiter = watch->context;
    if (wake(waiter)) send_command(waiter);
}

static void watch_from(struct lock_waiter *waiter, struct bytes key, uint64_t revision)
{
    struct exchange *exchange = waiter->exchange;
    struct http_server *server = exchange->server;
    waiter->watch = (struct node_watch){.filter.has_no_values = true,
                                        .first_group = exchange->group,
                                        .groups_count = 1,
                                        .on_events = on_events,
                                        .on_end = on_watch_ended,
                                        .context = waiter};
    uint8_t space[KEY_BYTES_MAX + 1];
    struct event_filter *filter = &waiter->watch.filter;
    event_filter_set_key(filter, key, space);
    filter->start = key_copy_set(&waiter->watch_start, exchange->pool, filter->start);
    filter->end = key_copy_set(&waiter->watch_end, exchange->pool, filter->end);

    enum tl_err err = node_watch_open(server->node, &waiter->watch, &revision);
    if (err != TL_OK) {
        if (wake(waiter)) respond_failure(exchange, failure_of_err(err));
    } else if (node_watch_resume(server->node, &waiter->watch)) {
        pump_wake(server->pump);
    }
}

static void start_waiting(struct lock_waiter *waiter, const struct kv_result *result)
{
    struct exchange *exchange = waiter->exchange;
    struct http_server *server = exchange->server;
    exchange->is_unlimited = true;
    exchange->on_cancel = stop_waiting;
    exchange_wait_begin(exchange, EXCHANGE_HANDLING);
    h2o_linklist_insert(&server->lock_waiters, &waiter->link);

    uint64_t due_ns = TL_MIN(waiter->end_ns, waiter->renewal_ns);
    uint64_t left_ms = (due_ns - TL_MIN(clock_boottime_ns(), due_ns)) / NS_PER_MS;
    waiter->timer = xmalloc(sizeof *waiter->timer);
    int err = uv_timer_init(server->loop, waiter->timer);
    waiter->timer->data = waiter;
    if (err == 0) err = uv_timer_start(waiter->timer, on_timer, left_ms + 1, 0);
    TL_ASSERT(err == 0);

    struct waiters names;
    waiters_init(&names, exchange->key, http_is_sharded(server));
    waiter->predecessor = result->place != PLACE_NONE ? result->lease_id : 0;
    waiter->is_predecessor_managed =
        waiter->predecessor - names.first_lease < WAITER_REVISIONS_COUNT;
    struct bytes key =
        waiter->predecessor != 0 ? waiters_key(&names, waiter->predecessor) : exchange->key;
    watch_from(waiter, key, result->group_revision);
}

void lock_waiters_stop(struct http_server *server)
{
    while (!h2o_linklist_is_empty(&server->lock_waiters)) {
        h2o_linklist_t *link = server->lock_waiters.next;
        /* NOLINTNEXTLINE(bugprone-casting-through-void): the link is a member of this struct */
        struct lock_waiter *waiter = TL_CONTAINER_OF(link, struct lock_waiter, link);
        if (wake(waiter)) respond_failure(waiter->exchange, failure_of_err(TL_ERR_STOPPING));
    }
}

/* ---- commands ---- */

static void on_written(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    struct lock_waiter *waiter = exchange->handler_state;
    exchange->is_position_hidden = false;
    if (!exchange_expect_ok(exchange, err)) return;
    bool is_held = result->status == KV_CONDITION_FAILED;
    waiter->is_creator |= is_held ? result->place == PLACE_NEW : result->status == KV_CREATED;

    /* A request must not join again after op=unlock has ended its wait. */
    uint64_t *flags = &waiter->command.lock_flags;
    bool has_place = is_held && result->place != PLACE_NONE;
    bool has_lost_place = !has_place && (*flags & LOCK_NEEDS_PLACE) != 0;
    if (has_place) *flags |= LOCK_NEEDS_PLACE;

    if (result->status == KV_CREATED || result->status == KV_REPLACED) {
        respond_acquired(waiter, result->revision, result->version);
    } else if (!is_held) {
        respond_failure(exchange, failure_of_result(exchange, result));
    } else if (exchange->server->state != SERVER_OPEN) {
        respond_failure(exchange, failure_of_err(TL_ERR_STOPPING));
    } else if (has_lost_place || exchange->is_client_gone ||
               clock_boottime_ns() >= waiter->end_ns) {
        respond_refusal(exchange, REFUSAL_LOCK_HELD);
    } else {
        start_waiting(waiter, result);
    }
}

static void schedule_renewal(struct lock_waiter *waiter)
{
    uint64_t ttl_s = TL_MIN(waiter->command.ttl_s, WAITER_TTL_S_MAX);
    waiter->renewal_ns = clock_boottime_ns() + ttl_s * NS_PER_S / 3;
}

/* Sends a later command of the request. It has a timeout of its own, and outlasts an election. */
static void send_command(struct lock_waiter *waiter)
{
    struct exchange *exchange = waiter->exchange;
    schedule_renewal(waiter);
    exchange->deadline_ns = 0;
    exchange->awaits_leader = true;
    exchange->is_position_hidden = true; /* or else each command would add a header */
    exchange_write_in(exchange, exchange->group, &waiter->command, on_written);
}

/* ---- parsing requests ---- */

static bool is_holder_id(struct bytes id)
{
    for (size_t i = 0; i < id.count; i++) {
        if (!isalnum(id.data[i]) && id.data[i] != '-' && id.data[i] != '_') return false;
    }
    return id.count >= HOLDER_BYTES_MIN && id.count <= HOLDER_BYTES_MAX;
}

/* Sets the fields that both commands have. Responds and returns false if the holder is invalid. */
static bool fill_command(struct exchange *exchange, const struct query_param *holder,
                         struct command *command)
{
    command->is_timed = true;
    command->lock_flags = http_is_sharded(exchange->server) ? LOCK_HAS_SHARDS : 0;
    if (!holder->is_present) return true;
    if (!is_holder_id(holder->value)) {
        respond_refusal(exchange, REFUSAL_HOLDER);
        return false;
    }

    struct text type = text_make(exchange->pool, sizeof HOLDER_TYPE + HOLDER_BYTES_MAX);
    text_add(&type, bytes_of(HOLDER_TYPE));
    text_add(&type, holder->value);
    command->content_type = text_bytes(&type);
    return true;
}

void lock_serve(struct exchange *exchange, struct command command, const struct query_param *holder,
                const struct query_param *wait)
{
    uint64_t wait_ms = 0;
    if (command.ttl_s == 0 || !holder->is_present ||
        exchange->options.condition != CONDITION_NONE) {
        respond_refusal(exchange, REFUSAL_LOCK);
        return;
    }
    if (wait->is_present &&
        (!duration_parse_s_as_ms(wait->value, &wait_ms) || wait_ms > LOCK_WAIT_S_MAX * 1000)) {
        respond_failure(exchange,
                        exchange_wrong_param(exchange, wait->name,
                                             "at most a day, in whole seconds or as in 500ms"));
        return;
    }

    command.value = exchange->request.body;
    if (command.value.count > exchange->server->options.value_bytes_max) {
        respond_refusal(exchange, REFUSAL_VALUE_LARGE);
        return;
    }
    if (command.value.count > LOCK_VALUE_BYTES_MAX) {
        respond_refusal(exchange, REFUSAL_LOCK_VALUE);
        return;
    }
    if (!fill_command(exchange, holder, &command)) return;
    if (wait_ms > 0) command.lock_flags |= LOCK_MAY_WAIT;

    /* The holder's id makes the request safe to repeat, and a recorded result would be stale. */
    exchange->options.has_idempotency_key = false;
    exchange->options.sequence = exchange->options.nonce = 0;

    struct lock_waiter *waiter = exchange_create_state(exchange, sizeof *waiter);
    *waiter = (struct lock_waiter){.exchange = exchange,
                                   .command = command,
                                   .end_ns = clock_boottime_ns() + wait_ms * NS_PER_MS};
    schedule_renewal(waiter);
    exchange_write(exchange, &waiter->command, on_written);
}

static void on_unlocked(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    if (err == TL_OK && result->status == KV_NOT_FOUND) {
        respond_refusal(exchange, REFUSAL_NO_HOLDER);
    } else {
        kv_on_written(exchange, err, result);
    }
}

void unlock_serve(struct exchange *exchange, struct command command,
                  const struct query_param *holder)
{
    enum command_condition wanted = holder->is_present ? CONDITION_NONE : CONDITION_REVISION;
    if (command.is_timed || exchange->options.condition != wanted ||
        exchange->request.body.count > 0) {
        respond_refusal(exchange, REFUSAL_UNLOCK);
    } else if (fill_command(exchange, holder, &command)) {
        exchange_write(exchange, &command, on_unlocked);
    }
}
