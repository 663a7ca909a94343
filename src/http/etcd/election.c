/* election.c - etcd's services Lock and Election.
 *
 * Both use the keys that etcd's Go package `concurrency` uses. A contender has the key NAME/LEASE,
 * which is attached to its lease. The oldest key of the queue is the holder or leader, and every
 * other contender watches the key just before its own.
 *
 *   grant a lease, if the call has none -> put the key -> search -> respond
 *                                                           ^  |
 *                                                           +- watch
 */

#include <inttypes.h>
#include <stdio.h>

#include "queue.h"
#include "trilith/base/alloc.h"

#define DEFAULT_TTL_S 60u /* the TTL of the lease that a contender without a lease gets */
#define WITHDRAWALS_MAX \
    24u /* the limit of attempts to delete a key, each with the request timeout */

/* ---- Lock and Campaign ---- */

/* The writes of a contender's key. A ticket outlives a call that is cancelled, and possibly the
 * server, until the key has been withdrawn. */
struct ticket {
    struct node_write write;
    struct node *node;
    struct pump *pump;
    uint64_t timeout_ns;
    struct contender *contender; /* NULL after the call has ended */
    bool is_writing;
    uint32_t withdrawals_count;
    struct buf *key;
    uint64_t revision; /* the revision of the put; 0 until its result has arrived */
    bool is_new;       /* true if the put has created the key */
    /* the key before the own key at the last search, if any, and its create revision */
    struct buf *predecessor;
    uint64_t predecessor_revision;
    struct buf *author;
};

struct contender {
    struct queue queue;
    struct ticket *ticket; /* owned until withdraw() */
    uint64_t lease;
    bool has_partners; /* true if the put has been sent again, with the caller's partners */
};

static void on_ticket_written(struct node_write *write, enum tl_err err,
                              const struct kv_result *result);

static void ticket_destroy(struct ticket *ticket)
{
    buf_release(ticket->key);
    buf_release(ticket->predecessor);
    buf_release(ticket->author);
    free(ticket);
}

static enum tl_err write_ticket(struct ticket *ticket, struct command *command)
{
    command->origin = node_self(ticket->node);
    command_set_format(command, node_formats(ticket->node), buf_bytes(ticket->author));
    ticket->write = (struct node_write){
        .group = NODE_DATA_GROUP,
        .entry = command_encode(command),
        .deadline_ns = clock_boottime_ns() + ticket->timeout_ns,
        .may_resend = ticket->contender == NULL, /* a withdrawal may be repeated */
        .awaits_leader = ticket->contender == NULL,
        .on_done = on_ticket_written,
    };
    enum tl_err err = node_write(ticket->node, &ticket->write);
    ticket->is_writing = err == TL_OK;
    if (ticket->is_writing) {
        pump_wake(ticket->pump);
    } else {
        buf_release(ticket->write.entry);
    }
    return err;
}

/* Deletes the key of a call that has ended, and then frees the ticket. Another call with the same
 * lease may hold the lock. So the key stays if a later call has written it, or if an earlier call
 * has created it and the predecessor has left. The key also stays if the node stops, so that the
 * client keeps its place when it repeats the call on another node. */
static void delete_key(struct ticket *ticket)
{
    struct txn_op op = {.type = COMMAND_DELETE, .key = buf_bytes(ticket->key)};
    struct txn_condition conditions[] = {
        {.type = TXN_IF_REVISION, .key = op.key, .number = ticket->revision},
        {.type = TXN_IF_CREATE_REVISION,
         .key = ticket->predecessor != NULL ? buf_bytes(ticket->predecessor) : bytes_make(NULL, 0),
         .number = ticket->predecessor_revision},
    };
    const struct txn txn = {.conditions_count = ticket->is_new ? 1 : 2,
                            .conditions = conditions,
                            .ops_count[TXN_THEN] = 1,
                            .ops[TXN_THEN] = &op};

    if ((ticket->is_new || ticket->predecessor != NULL) &&
        ticket->withdrawals_count++ < WITHDRAWALS_MAX) {
        struct buf *encoded = txn_encode(&txn);
        struct command command = {
            .type = COMMAND_TXN, .is_extended = true, .value = buf_bytes(encoded)};
        (void)write_ticket(ticket, &command); /* is_writing shows the outcome */
        buf_release(encoded);
    }
    if (!ticket->is_writing) ticket_destroy(ticket);
}

/* Ends the wait of a call, and deletes its key in the background. */
static void withdraw(struct exchange *exchange)
{
    struct contender *contender = call_of(exchange)->state;
    struct ticket *ticket = TL_TAKE(&contender->ticket);
    queue_stop(&contender->queue);
    ticket->contender = NULL;
    if (exchange->server->state != SERVER_OPEN) ticket->withdrawals_count = WITHDRAWALS_MAX;
    if (!ticket->is_writing) delete_key(ticket);
}

static void fail_contender(struct queue *queue, const struct failure *failure)
{
    struct exchange *exchange = queue->call->exchange;
    withdraw(exchange);
    exchange_wait_end(exchange);
    etcd_respond_failure(exchange, failure);
}

/* A contender waits until the cluster has a leader again, unless its client requires one. */
static void on_contender_failed(struct queue *queue, enum tl_err err)
{
    bool is_outage = err == TL_ERR_NO_LEADER || err == TL_ERR_TIMEOUT;
    struct exchange *exchange = queue->call->exchange;
    if (is_outage && exchange->server->state == SERVER_OPEN && !etcd_requires_leader(exchange)) {
        queue_search(queue);
    } else {
        fail_contender(queue, failure_of_err(err));
    }
}

static void send_put(struct contender *contender, struct bytes partners)
{
    struct queue *queue = &contender->queue;
    const struct etcd_call *call = queue->call;
    struct command command = {.type = COMMAND_PUT,
                              .key = queue->own,
                              .is_timed = true,
                              .lease = contender->lease,
                              .caller = exchange_caller_name(call->exchange),
                              .is_admin = exchange_is_admin(call->exchange),
                              .partners = partners};
    if (call->request_type == &etcd__campaign_request__descriptor) {
        command.value = bytes_of_field(((const Etcd__CampaignRequest *)call->request)->value);
    }

    enum tl_err err = write_ticket(contender->ticket, &command);
    if (err != TL_OK) fail_contender(queue, failure_of_err(err));
}

/* Responds to the contender that is first in the queue at `revision`. Lock reports that revision,
 * which is above every revision that an earlier holder has got. Campaign reports the revision at
 * which it has put its value, as in etcd. */
static void respond_acquired(struct etcd_call *call, uint64_t revision, const Etcd__KeyValue *own)
{
    if (call->request_type == &etcd__lock_request__descriptor) {
        Etcd__LockResponse response = ETCD__LOCK_RESPONSE__INIT;
        response.header = call_header(call, revision);
        response.key = own->key;
        call_respond(call, &response);
        return;
    }
    Etcd__LeaderKey leader = ETCD__LEADER_KEY__INIT;
    leader.name = ((const Etcd__CampaignRequest *)call->request)->name;
    leader.key = own->key;
    leader.rev = own->create_revision;
    leader.lease = own->lease;
    Etcd__CampaignResponse response = ETCD__CAMPAIGN_RESPONSE__INIT;
    response.header = call_header(call, (uint64_t)own->mod_revision);
    response.leader = &leader;
    call_respond(call, &response);
}

static void on_own_key_found(struct queue *queue, uint64_t revision, Etcd__KeyValue *own)
{
    struct etcd_call *call = queue->call;
    struct contender *contender = call->state;
    enum refusal refusal = queue_check_caller(queue);

    /* Record the predecessor even if the call fails below, because delete_key() needs it. */
    bool must_wait = own != NULL && queue->found.count > 0;
    if (must_wait) {
        buf_release(contender->ticket->predecessor);
        contender->ticket->predecessor = buf_copy(key_copy_bytes(&queue->found));
        contender->ticket->predecessor_revision = queue->found_create_revision;
    }

    if (refusal != REFUSAL_NONE) {
        fail_contender(queue, failure_of_refusal(refusal));
    } else if (must_wait) {
        queue_watch(queue);
        queue_resume(queue);
    } else {
        ticket_destroy(TL_TAKE(&contender->ticket));
        exchange_wait_end(call->exchange);
        if (own != NULL) {
            respond_acquired(call, revision, own);
        } else {
            call_fail(call, ETCD_SESSION_EXPIRED);
        }
    }
}

static void on_predecessor_changed(struct queue *queue, struct bytes events)
{
    (void)events;
    queue_search(queue);
}

static void on_key_put(struct contender *contender, enum tl_err err, const struct kv_result *result)
{
    struct queue *queue = &contender->queue;
    bool needs_partners =
        err == TL_OK && result->status == KV_NOT_OWNER && !contender->has_partners;
    struct buf *partners = needs_partners ? exchange_list_partners(queue->call->exchange) : NULL;
    if (partners != NULL) {
        contender->has_partners = true;
        send_put(contender, buf_bytes(partners));
        buf_release(partners);
    } else if (err != TL_OK) {
        fail_contender(queue, failure_of_err(err));
    } else if (result->status == KV_READ_ONLY) {
        fail_contender(queue, failure_of_result(queue->call->exchange, result));
    } else if (contender->ticket->revision == 0) {
        withdraw(queue->call->exchange);
        exchange_wait_end(queue->call->exchange);
        call_fail(queue->call, result->status == KV_NO_LEASE ? ETCD_NO_LEASE : ETCD_DENIED);
    } else {
        queue->call->has_written = true;
        queue->own_create_revision = result->revision;
        queue_search(queue);
    }
}

static void on_ticket_written(struct node_write *write, enum tl_err err,
                              const struct kv_result *result)
{
    struct ticket *ticket = TL_CONTAINER_OF(write, struct ticket, write);
    ticket->is_writing = false;
    if (err == TL_OK && (result->status == KV_CREATED || result->status == KV_REPLACED)) {
        ticket->revision = result->revision;
        ticket->is_new = result->status == KV_CREATED;
    }
    if (ticket->contender != NULL) {
        on_key_put(ticket->contender, err, result);
    } else if (err == TL_OK && ticket->withdrawals_count > 0) {
        ticket_destroy(ticket);
    } else {
        delete_key(ticket);
    }
}

/* Writes the key even if it exists, which keeps its place in the queue but prevents the withdrawal
 * by an earlier call. */
static void put_key(struct etcd_call *call, int64_t lease)
{
    struct exchange *exchange = call->exchange;
    struct contender *contender = call->state;
    struct queue *queue = &contender->queue;
    struct bytes prefix = queue->range.start;
    char digits[QUEUE_LEASE_DIGITS_MAX + 1];
    size_t count = (size_t)snprintf(digits, sizeof digits, "%s%" PRIx64, lease < 0 ? "-" : "",
                                    lease < 0 ? -(uint64_t)lease : (uint64_t)lease);
    uint8_t *own = exchange_alloc(exchange, prefix.count + count);
    memcpy(own, prefix.data, prefix.count);
    memcpy(own + prefix.count, digits, count);
    queue->own = bytes_make(own, prefix.count + count);

    contender->lease = (uint64_t)lease;
    char author[AUTHOR_BYTES_MAX + 1];
    contender->ticket = xmalloc(sizeof *contender->ticket);
    *contender->ticket = (struct ticket){.node = exchange->server->node,
                                         .pump = exchange->server->pump,
                                         .timeout_ns = exchange->server->options.request_timeout_ns,
                                         .contender = contender,
                                         .key = buf_copy(queue->own),
                                         .author = buf_copy(exchange_author(exchange, author))};

    exchange->on_cancel = withdraw;
    exchange_wait_begin(exchange, EXCHANGE_HANDLING);
    exchange->is_unlimited = true;
    if (exchange->is_client_gone) {
        exchange_cancel(exchange);
        return;
    }

    send_put(contender, bytes_make(NULL, 0));
}

static void on_lease_granted(struct etcd_call *call, const struct kv_result *result)
{
    put_key(call, (int64_t)result->lease_id);
}

static void on_lease_checked(struct exchange *exchange, enum tl_err err)
{
    struct etcd_call *call = call_of(exchange);
    const struct contender *contender = call->state;
    if (err == TL_OK) {
        put_key(call, (int64_t)contender->lease);
    } else {
        call_fail_with(call, err);
    }
}

static void contend(struct etcd_call *call, ProtobufCBinaryData name, int64_t lease)
{
    struct contender *contender = exchange_alloc(call->exchange, sizeof *contender);
    *contender = (struct contender){.queue = {.awaits_leader = true,
                                              .on_found = on_own_key_found,
                                              .on_events = on_predecessor_changed,
                                              .on_failed = on_contender_failed}};
    call->state = contender;
    if (!queue_init(&contender->queue, call, name, RIGHT_WRITE,
                    sizeof *contender + sizeof(struct ticket)))
        return;
    if (lease != 0) {
        contender->lease = (uint64_t)lease;
        const struct command put = {.type = COMMAND_PUT, .lease = contender->lease};
        exchange_check_leases(call->exchange, &put, on_lease_checked);
        return;
    }
    struct command command = {
        .type = COMMAND_GRANT, .is_timed = true, .is_extended = true, .ttl_s = DEFAULT_TTL_S};
    call_write(call, &command, on_lease_granted);
}

void serve_lock(struct etcd_call *call)
{
    const Etcd__LockRequest *request = call->request;
    contend(call, request->name, request->lease);
}

void serve_campaign(struct etcd_call *call)
{
    const Etcd__CampaignRequest *request = call->request;
    contend(call, request->name, request->lease);
}

/* ---- Unlock, Proclaim and Resign ---- */

static void respond_header_only(struct etcd_call *call, const struct kv_result *result)
{
    Etcd__HeaderResponse response = ETCD__HEADER_RESPONSE__INIT;
    response.header = call_header(call, result->group_revision);
    call_respond(call, &response);
}

/* Responds with an error and returns false unless the key is valid and the caller may write it. */
static bool authorize_key(struct etcd_call *call, ProtobufCBinaryData key)
{
    if (key.len == 0 || key.len > KEY_BYTES_MAX) {
        call_fail(call, key.len == 0 ? ETCD_NO_KEY : ETCD_TOO_LARGE);
        return false;
    }
    call->exchange->key = bytes_of_field(key);
    return exchange_authorize_key(call->exchange, RIGHT_WRITE);
}

void serve_unlock(struct etcd_call *call)
{
    const Etcd__UnlockRequest *request = call->request;
    struct command command = {.type = COMMAND_DELETE, .key = bytes_of_field(request->key)};
    if (authorize_key(call, request->key)) call_write(call, &command, respond_header_only);
}

/* Executes the operation on the leader's key, unless that key has been deleted since. */
static void write_as_leader(struct etcd_call *call, const Etcd__LeaderKey *leader, struct txn_op op,
                            call_on_written on_written)
{
    if (leader == NULL) {
        call_fail(call, ETCD_NO_LEADER_KEY);
        return;
    }
    if (!authorize_key(call, leader->key)) return;

    op.key = bytes_of_field(leader->key);
    struct txn_condition condition = {
        .type = TXN_IF_CREATE_REVISION, .key = op.key, .number = (uint64_t)leader->rev};
    const struct txn txn = {.conditions_count = 1,
                            .conditions = &condition,
                            .ops_count[TXN_THEN] = 1,
                            .ops[TXN_THEN] = &op};
    struct buf *encoded = txn_encode(&txn);
    if (encoded == NULL) {
        call_fail(call, ETCD_TOO_LARGE);
        return;
    }

    struct command command = {
        .type = COMMAND_TXN, .is_extended = true, .value = buf_bytes(encoded)};
    call_write(call, &command, on_written);
    buf_release(encoded);
}

static void on_proclaimed(struct etcd_call *call, const struct kv_result *result)
{
    if (result->status == KV_TXN && (result->flags & KV_RESULT_ELSE) == 0) {
        respond_header_only(call, result);
    } else {
        call_fail(call, ETCD_NOT_ELECTED);
    }
}

void serve_proclaim(struct etcd_call *call)
{
    const Etcd__ProclaimRequest *request = call->request;
    const struct txn_op put = {
        .type = COMMAND_PUT, .keeps_expiry = true, .value = bytes_of_field(request->value)};
    write_as_leader(call, request->leader, put, on_proclaimed);
}

void serve_resign(struct etcd_call *call)
{
    const Etcd__ResignRequest *request = call->request;
    write_as_leader(call, request->leader, (struct txn_op){.type = COMMAND_DELETE},
                    respond_header_only);
}

/* ---- Leader ---- */

static Etcd__LeaderResponse make_response(struct etcd_call *call, uint64_t revision,
                                          Etcd__KeyValue *row)
{
    Etcd__LeaderResponse response = ETCD__LEADER_RESPONSE__INIT;
    response.header = call_header(call, revision);
    response.kv = row;
    return response;
}

static void on_leader_found(struct queue *queue, uint64_t revision, Etcd__KeyValue *row)
{
    struct etcd_call *call = queue->call;
    exchange_wait_end(call->exchange);
    if (row == NULL) {
        call_fail(call, ETCD_NONE_ELECTED);
    } else if (!exchange_reserve_decoded(call->exchange,
                                         3 * row->value.len)) { /* and its encoding */
        call_fail(call, ETCD_OVERLOADED);
    } else {
        row->value = field_of_bytes(respond_copy(call->exchange, bytes_of_field(row->value)));
        Etcd__LeaderResponse response = make_response(call, revision, row);
        call_respond(call, &response);
    }
}

static void on_leader_failed(struct queue *queue, enum tl_err err)
{
    exchange_wait_end(queue->call->exchange);
    call_fail_with(queue->call, err);
}

static void cancel_leader(struct exchange *exchange)
{
    queue_stop(call_of(exchange)->state);
}

void serve_leader(struct etcd_call *call)
{
    const Etcd__LeaderRequest *request = call->request;
    struct queue *queue = exchange_alloc(call->exchange, sizeof *queue);
    *queue = (struct queue){.on_found = on_leader_found, .on_failed = on_leader_failed};
    call->state = queue;
    if (!queue_init(queue, call, request->name, RIGHT_READ, sizeof *queue)) return;
    call->exchange->on_cancel = cancel_leader;
    exchange_wait_begin(call->exchange, EXCHANGE_HANDLING);
    queue_search(queue);
}

/* ---- Observe ---- */

struct observation {
    struct queue queue;
    struct call_stream stream;
};

/* Ends the stream and returns false if the caller may no longer read the election. */
static bool check_observer(struct queue *queue)
{
    enum refusal refusal = queue_check_caller(queue);
    if (refusal != REFUSAL_NONE) call_stream_fail(queue->call, failure_of_refusal(refusal));
    return refusal == REFUSAL_NONE;
}

static void proceed(struct etcd_call *call)
{
    struct queue *queue = &((struct observation *)call->state)->queue;
    if (check_observer(queue) && !call_stream_is_full(call)) queue_resume(queue);
}

/* Sends the leader's row. Returns false if the stream has stopped. */
static bool send_leader(struct queue *queue, uint64_t revision, Etcd__KeyValue *row)
{
    Etcd__LeaderResponse response = make_response(queue->call, revision, row);
    call_stream_send(queue->call, &response);
    return !queue->call->stream->is_stopped;
}

static void on_observed_found(struct queue *queue, uint64_t revision, Etcd__KeyValue *row)
{
    if (!check_observer(queue) || (row != NULL && !send_leader(queue, revision, row))) return;
    queue_watch(queue);
    proceed(queue->call);
}

/* Sends each value that the leader proclaims. After any other event there may be another leader. */
static void on_observed_changed(struct queue *queue, struct bytes events)
{
    if (!check_observer(queue)) return;
    struct reader reader = reader_make(events);
    for (struct event event; event_next(&reader, &event);) {
        if (queue->found.count == 0 || event.row.count == 0) {
            queue_search(queue);
            return;
        }
        Etcd__KeyValue row;
        key_value_of_event(&row, event.key, event.row);
        if (!send_leader(queue, event.revision, &row)) return;
    }
    proceed(queue->call);
}

static void on_observed_failed(struct queue *queue, enum tl_err err)
{
    (void)err; /* the client observes on another node */
    call_stream_end(queue->call, ETCD_NOT_EXECUTED);
}

static void on_stop(struct etcd_call *call)
{
    queue_stop(&((struct observation *)call->state)->queue);
}

void serve_observe(struct etcd_call *call)
{
    const Etcd__LeaderRequest *request = call->request;
    struct observation *observation = exchange_alloc(call->exchange, sizeof *observation);
    *observation = (struct observation){
        .queue = {.awaits_leader = true,
                  .on_found = on_observed_found,
                  .on_events = on_observed_changed,
                  .on_failed = on_observed_failed},
        .stream = {.proceed = proceed, .on_stop = on_stop},
    };
    call->state = observation;
    if (!queue_init(&observation->queue, call, request->name, RIGHT_READ, sizeof *observation))
        return;
    call_stream_begin(call, &observation->stream);
    if (!observation->stream.is_stopped) queue_search(&observation->queue);
}
