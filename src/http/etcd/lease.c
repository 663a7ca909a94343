/* lease.c - the calls of etcd's Lease service. */

#include <stdlib.h>

#include "call.h"
#include "trilith/base/alloc.h"

#define TTL_S_MIN 2
#define BATCHES_MAX 64u   /* the most concurrent batches of renewals of one stream */
#define SLICE_ITEMS 2048u /* the most items that a call examines in one turn */
#define ROWS_BYTES 512u   /* the initial capacity of call->rows */

/* ---- LeaseGrant and LeaseRevoke ---- */

static void on_granted(struct etcd_call *call, const struct kv_result *result)
{
    const Etcd__GrantRequest *request = call->request;
    if (result->status != KV_CREATED) {
        call_fail(call, ETCD_LEASE_EXISTS);
        return;
    }
    Etcd__LeaseResponse response = ETCD__LEASE_RESPONSE__INIT;
    response.header = call_header(call, result->group_revision);
    response.id = (int64_t)result->lease_id;
    response.ttl = TL_MAX(request->ttl, TTL_S_MIN);
    call_respond(call, &response);
}

void serve_grant(struct etcd_call *call)
{
    const Etcd__GrantRequest *request = call->request;
    if (!exchange_authorize_leases(call->exchange)) return;
    struct command command = {
        .type = COMMAND_GRANT,
        .is_timed = true,
        .is_extended = true,
        .ttl_s = (uint64_t)TL_MAX(request->ttl, TTL_S_MIN),
        .lease = (uint64_t)request->id,
    };
    if (command.ttl_s > LEASE_TTL_S_MAX) {
        call_fail(call, ETCD_TTL_LARGE);
    } else if (lease_id_is_generated(command.lease) && !exchange_is_admin(call->exchange)) {
        /* The id may belong to an admin's lease that has ended. That admin would attach keys to the
         * new lease, and the caller could list and delete them. */
        call_fail(call, ETCD_LEASE_EXISTS);
    } else {
        call_write(call, &command, on_granted);
    }
}

static void respond_revoked(struct etcd_call *call, uint64_t revision)
{
    Etcd__HeaderResponse response = ETCD__HEADER_RESPONSE__INIT;
    response.header = call_header(call, revision);
    call_respond(call, &response);
}

/* The search for the revision at which a revoked lease has lost its last key. The result of the
 * command does not say whether keys were left for further entries, but the history shows it. */
struct revocation {
    uint64_t revision; /* the last revision so far that has changed a key of the lease */
    uint64_t searched; /* the revision up to which the events have been examined */
    uint64_t end;      /* a revision at which the lease is gone */
};

/* Returns whether the event has changed a key of the revoked lease. A newer row belongs to another
 * lease with the same id. */
static bool changes_revoked_key(const struct etcd_call *call, const struct event *event)
{
    const Etcd__LeaseId *request = call->request;
    const struct revocation *revocation = call->state;
    struct row_header header;
    return event->previous.count > 0 && row_decode(event->previous, true, &header) == TL_OK &&
           header.expiry.lease == (uint64_t)request->id && header.revision <= revocation->revision;
}

/* Examines a slice of the events, and responds after the last slice. If the history lacks them, the
 * response has a later revision, at which the keys are certainly gone. */
static void search_last_key(struct exchange *exchange)
{
    struct etcd_call *call = call_of(exchange);
    struct revocation *revocation = call->state;
    struct history *history = node_history(exchange->server->node, NODE_DATA_GROUP);
    if (history == NULL || history_first(history) > revocation->searched + 1 ||
        call_revision(call) < revocation->end) {
        respond_revoked(call, revocation->end);
        return;
    }

    struct history_cursor cursor = history_seek(history, revocation->searched);
    struct event event;
    for (uint32_t count = 0; history_next(&cursor, &event) && event.revision <= revocation->end;
         count++) {
        if (count >= SLICE_ITEMS && event.revision > revocation->searched) {
            exchange_pause(exchange, search_last_key);
            return;
        }
        exchange_use_turn(exchange, STEP_COST_BYTES);
        revocation->searched = event.revision;
        if (changes_revoked_key(call, &event)) revocation->revision = event.revision;
    }
    respond_revoked(call, revocation->revision);
}

static void await_last_key(struct exchange *exchange);

static void on_view_of_revoked(struct exchange *exchange, enum tl_err err,
                               struct view_reader *reader)
{
    struct etcd_call *call = call_of(exchange);
    const Etcd__LeaseId *request = call->request;
    if (err != TL_OK) {
        call_fail(call, ETCD_UNKNOWN);
        return;
    }
    struct lease lease;
    struct tl_fault fault;
    err = scan_get_lease(reader, (uint64_t)request->id, &lease, &fault);
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) {
        call_fail_with(call, exchange_view_failed(exchange, err, &fault));
    } else if (err == TL_OK && lease.deadline_us == 0) {
        exchange_sleep(exchange, await_last_key);
    } else {
        ((struct revocation *)call->state)->end = exchange->revision;
        search_last_key(exchange);
    }
}

/* Waits until all keys of a revoked lease are deleted. The leader deletes the rest of a large
 * lease's keys in further entries, but an etcd client expects that all of them are gone. The
 * request's deadline limits the wait. */
static void await_last_key(struct exchange *exchange)
{
    exchange->awaits_leader = true;
    exchange_view(exchange, on_view_of_revoked);
}

static void on_revoked(struct etcd_call *call, const struct kv_result *result)
{
    if (result->deleted_count == 0) {
        respond_revoked(call, result->group_revision);
        return;
    }
    struct revocation *revocation = call->state =
        exchange_alloc(call->exchange, sizeof *revocation);
    *revocation =
        (struct revocation){.revision = result->group_revision, .searched = result->group_revision};
    await_last_key(call->exchange);
}

void serve_revoke(struct etcd_call *call)
{
    const Etcd__LeaseId *request = call->request;
    if (!exchange_authorize_leases(call->exchange)) return;
    struct command command = {
        .type = COMMAND_REVOKE, .is_timed = true, .lease = (uint64_t)request->id};
    if (command.lease == 0) {
        call_fail(call, ETCD_NO_LEASE);
    } else {
        call_write(call, &command, on_revoked);
    }
}

/* ---- LeaseKeepAlive: batches run concurrently, and their responses are sent in order ---- */

struct renewal {
    uint64_t id;
    uint32_t place; /* the lease's position in the command; undefined for the id 0 */
    int64_t ttl_s;  /* 0 if the lease does not exist, or RENEW_NOT_OWNER */
};

/* The requests that were waiting on a stream, which one log entry renews. */
struct batch {
    struct node_write write; /* the write, whose context is the etcd_call */
    h2o_linklist_t link;
    struct lease_check *check; /* owned; NULL unless the write waits for it */
    bool is_checked;           /* true once the check has begun */
    bool is_done;
    bool has_partners; /* true if the batch has been sent again, with the caller's partners */
    uint64_t revision;
    uint32_t leases_count; /* the number of different leases */
    uint32_t count;
    struct renewal renewals[];
};

struct batches {
    struct call_stream stream;
    h2o_linklist_t all;
    uint32_t count;
    size_t held_bytes;
};

static size_t batch_bytes(uint32_t count)
{
    return sizeof(struct batch) + count * sizeof(struct renewal);
}

/* Removes the batch from the stream. The caller frees it. */
static void remove_batch(struct etcd_call *call, struct batch *batch)
{
    struct batches *batches = call->state;
    if (batch->check != NULL) {
        lease_check_cancel(batch->check);
    } else if (!batch->is_done) {
        node_write_cancel(call->exchange->server->node, &batch->write);
    }
    h2o_linklist_unlink(&batch->link);
    batches->count--;
    (void)call_hold(call, &batches->held_bytes, batches->held_bytes - batch_bytes(batch->count));
}

static struct batch *first_batch(const struct batches *batches)
{
    return batches->count > 0 ? TL_CONTAINER_OF(batches->all.next, struct batch, link) : NULL;
}

static void on_stop(struct etcd_call *call)
{
    for (struct batch *batch; (batch = first_batch(call->state)) != NULL; free(batch))
        remove_batch(call, batch);
}

static void send_renewed(struct etcd_call *call)
{
    for (struct batch *batch; (batch = first_batch(call->state)) != NULL && batch->is_done;) {
        remove_batch(call, batch);
        for (uint32_t i = 0; i < batch->count; i++) {
            Etcd__LeaseResponse response = ETCD__LEASE_RESPONSE__INIT;
            response.header = call_header(call, batch->revision);
            response.id = (int64_t)batch->renewals[i].id;
            response.ttl = batch->renewals[i].ttl_s;
            if (response.ttl == RENEW_NOT_OWNER) call_stream_end(call, ETCD_DENIED);
            call_stream_send(call, &response);
        }
        free(batch);
    }
}

static int64_t ttl_in(const struct kv_result *result, uint32_t place)
{
    if (result->results.count > 0)
        return (int64_t)get_u64(result->results.data + place * sizeof(uint64_t));
    if (result->status == KV_NOT_OWNER) return RENEW_NOT_OWNER;
    return result->status == KV_REPLACED ? (int64_t)result->ttl_s : 0;
}

static void proceed(struct etcd_call *call);
static void start_batch(struct etcd_call *call, struct batch *batch, struct bytes partners);

/* Handles the result of a batch. A renewal is safe to retry, so any error of the node tells the
 * client to try another node. */
static void on_renewed(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct batch *batch = TL_CONTAINER_OF(write, struct batch, write);
    struct etcd_call *call = write->context;
    batch->is_done = true;
    size_t results_bytes = batch->leases_count > 1 ? batch->leases_count * sizeof(uint64_t) : 0;
    if (err != TL_OK || result->results.count != results_bytes) {
        call_stream_end(call, ETCD_NOT_EXECUTED);
        return;
    }

    bool is_refused = false;
    for (uint32_t i = 0; i < batch->count; i++) {
        struct renewal *renewal = &batch->renewals[i];
        if (renewal->id != 0) renewal->ttl_s = ttl_in(result, renewal->place);
        is_refused |= renewal->ttl_s == RENEW_NOT_OWNER;
    }
    batch->revision = result->group_revision;

    struct buf *partners =
        is_refused && !batch->has_partners ? exchange_list_partners(call->exchange) : NULL;
    if (partners == NULL) {
        proceed(call);
        return;
    }
    batch->has_partners = true;
    start_batch(call, batch, buf_bytes(partners));
    buf_release(partners);
}

/* Renews the leases of a batch that the check has not denied. */
static void on_checked(void *context, enum tl_err err, const uint64_t *ids)
{
    struct batch *batch = context;
    struct etcd_call *call = batch->write.context;
    batch->check = NULL;
    batch->is_done = true;
    if (err != TL_OK && err != TL_ERR_DENIED) {
        call_stream_end(call, ETCD_NOT_EXECUTED);
        return;
    }

    for (uint32_t i = 0; i < batch->count; i++) {
        struct renewal *renewal = &batch->renewals[i];
        if (renewal->id != 0 && ids[renewal->place] == 0)
            *renewal = (struct renewal){.ttl_s = RENEW_NOT_OWNER};
    }
    start_batch(call, batch, bytes_make(NULL, 0));
    proceed(call);
}

static int compare_renewals(const void *a, const void *b)
{
    uint64_t first = (*(struct renewal *const *)a)->id;
    uint64_t second = (*(struct renewal *const *)b)->id;
    return TL_COMPARE(first, second);
}

/* Writes the ascending ids of the batch's leases to out_list, and sets the places in that list. */
static void list_leases(struct batch *batch, uint8_t *out_list)
{
    struct renewal *sorted[RENEW_LEASES_MAX];
    for (uint32_t i = 0; i < batch->count; i++) sorted[i] = &batch->renewals[i];
    qsort(sorted, batch->count, sizeof sorted[0], compare_renewals);
    batch->leases_count = 0;
    for (uint32_t i = 0; i < batch->count; i++) {
        if (sorted[i]->id != (i > 0 ? sorted[i - 1]->id : 0))
            put_u64(out_list + batch->leases_count++ * sizeof(uint64_t), sorted[i]->id);
        sorted[i]->place = batch->leases_count - 1;
    }
}

static void start_batch(struct etcd_call *call, struct batch *batch, struct bytes partners)
{
    struct exchange *exchange = call->exchange;
    struct http_server *server = exchange->server;
    uint8_t list[RENEW_LEASES_MAX * sizeof(uint64_t)];
    list_leases(batch, list);
    if (batch->leases_count == 0) return;

    bool is_list = batch->leases_count > 1;
    const struct command command = {
        .type = COMMAND_RENEW,
        .origin = node_self(server->node),
        .value = bytes_make(list, is_list ? batch->leases_count * sizeof(uint64_t) : 0),
        .is_timed = true,
        .lease = is_list ? 0 : get_u64(list),
        .caller = exchange_caller_name(exchange),
        .is_admin = exchange_is_admin(exchange),
        .partners = partners,
    };

    batch->write = (struct node_write){
        .group = NODE_DATA_GROUP,
        .deadline_ns = clock_boottime_ns() + server->options.request_timeout_ns,
        .may_resend = true,
        .needs_leader = true,
        .on_done = on_renewed,
        .context = call,
    };

    enum tl_err err = TL_OK;
    if (!batch->is_checked)
        err = lease_check_begin(exchange, &command, on_checked, batch, &batch->check);
    batch->is_checked = true;
    if (err == TL_OK && batch->check == NULL) {
        batch->write.entry = command_encode(&command);
        err = node_write(server->node, &batch->write);
    }

    if (err == TL_OK) {
        batch->is_done = false;
        pump_wake(server->pump);
    } else {
        buf_release(batch->write.entry);
        call_stream_end(call, ETCD_NOT_EXECUTED);
    }
}

static void add_batch(struct etcd_call *call, const uint64_t *ids, uint32_t count)
{
    struct batches *batches = call->state;

    /* The token may have been removed since the stream began. */
    enum refusal refusal = exchange_check_again(call->exchange, NULL);
    if (refusal != REFUSAL_NONE) {
        call_stream_fail(call, failure_of_refusal(refusal));
        return;
    }

    if (!call_hold(call, &batches->held_bytes, batches->held_bytes + batch_bytes(count))) {
        call_stream_end(call, ETCD_NOT_EXECUTED);
        return;
    }

    struct batch *batch = xmalloc(batch_bytes(count));
    *batch = (struct batch){.is_done = true, .revision = call_revision(call), .count = count};
    for (uint32_t i = 0; i < count; i++) batch->renewals[i] = (struct renewal){.id = ids[i]};
    h2o_linklist_insert(&batches->all, &batch->link);
    batches->count++;
    start_batch(call, batch, bytes_make(NULL, 0));
}

/* Reads as many waiting requests as one command can renew. Returns their number, or 0 if the stream
 * has ended. */
static uint32_t read_ids(struct etcd_call *call, uint64_t out_ids[RENEW_LEASES_MAX])
{
    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    uint32_t count = 0;
    while (count < RENEW_LEASES_MAX) {
        const Etcd__LeaseId *request = call_stream_read(call, &pool);
        if (request != NULL) out_ids[count++] = (uint64_t)request->id;
        h2o_mem_clear_pool(&pool);
        if (request == NULL) break;
    }
    return call->stream->is_stopped ? 0 : count;
}

static void proceed(struct etcd_call *call)
{
    struct batches *batches = call->state;
    for (;;) {
        send_renewed(call);
        uint64_t ids[RENEW_LEASES_MAX];
        uint32_t count = batches->count < BATCHES_MAX ? read_ids(call, ids) : 0;
        if (count == 0) break;
        add_batch(call, ids, count);
    }
    if (batches->stream.has_input_ended && batches->count == 0) call_stream_end(call, ETCD_OK);
}

static void respond_renewed(struct etcd_call *call, uint64_t revision, int64_t ttl_s)
{
    const Etcd__LeaseId *request = call->request;
    Etcd__LeaseResponse response = ETCD__LEASE_RESPONSE__INIT;
    response.header = call_header(call, revision);
    response.id = request->id;
    response.ttl = ttl_s;
    call->is_wrapped = true;
    call_respond(call, &response);
}

static void on_renewed_once(struct exchange *exchange, enum tl_err err,
                            const struct kv_result *result)
{
    struct etcd_call *call = call_of(exchange);
    if (err != TL_OK || result->status == KV_NOT_OWNER) {
        call_fail(call, err != TL_OK ? ETCD_NOT_EXECUTED : ETCD_DENIED);
    } else {
        respond_renewed(call, result->group_revision,
                        result->status == KV_REPLACED ? (int64_t)result->ttl_s : 0);
    }
}

/* Serves the gateway's single renewal. The response is not streamed, because an error needs an HTTP
 * status: Patroni treats a 200 without a TTL as an expired lease. */
static void renew_once(struct etcd_call *call)
{
    const Etcd__LeaseId *request = call->request;
    struct command command = {
        .type = COMMAND_RENEW, .is_timed = true, .lease = (uint64_t)request->id};
    if (command.lease == 0) {
        respond_renewed(call, call_revision(call), 0);
    } else {
        exchange_write_in(call->exchange, NODE_DATA_GROUP, &command, on_renewed_once);
    }
}

void serve_keep_alive(struct etcd_call *call)
{
    if (!exchange_authorize_leases(call->exchange)) return;
    if (call->encoding == ENCODING_JSON && call->unread.count == 0) {
        renew_once(call);
        return;
    }
    struct batches *batches = exchange_alloc(call->exchange, sizeof *batches);
    *batches = (struct batches){.stream = {.proceed = proceed, .on_stop = on_stop}};
    h2o_linklist_init_anchor(&batches->all);
    call->state = batches;
    call_stream_begin(call, &batches->stream);
}

/* ---- LeaseTimeToLive and LeaseLeases: lists that are read in slices ---- */

struct listing {
    struct etcd_call *call;
    ProtobufCMessage *response;
    uint64_t id;          /* the lease whose keys are listed; 0 to list the leases */
    uint32_t items_count; /* items examined in this turn; a long key counts as several */
    bool is_cut;
    bool is_damaged;
    bool is_denied;       /* true if the lease has a key that the caller may not read */
    uint64_t ownerless;   /* the last listed lease if it has no owner, otherwise 0 */
    size_t ownerless_at;  /* the offset of that lease in call->rows */
    struct key_copy next; /* the env key at which the next turn begins; empty in the first turn */
};

static void add_lease(struct listing *listing, struct bytes env_key, struct bytes value)
{
    struct etcd_call *call = listing->call;
    struct lease lease;
    listing->is_damaged = lease_decode(env_key, value, &lease) != TL_OK;
    if (listing->is_damaged || lease.deadline_us == 0 ||
        !exchange_may_use_lease(call->exchange, &lease))
        return;
    listing->ownerless = lease.owner.count == 0 ? lease.id : 0;
    listing->ownerless_at = call->rows.count;
    Etcd__LeaseId element = ETCD__LEASE_ID__INIT;
    element.id = (int64_t)lease.id;
    message_add_element(&call->rows, call->encoding, FIELD_LEASES, &element.base);
}

static bool on_item(void *context, struct bytes env_key, struct bytes value)
{
    struct listing *listing = context;
    struct etcd_call *call = listing->call;
    uint64_t id;
    struct bytes key;
    if (!lease_key_parse(env_key, &id, &key) || (listing->id != 0 && id != listing->id))
        return false;

    listing->is_cut = listing->items_count >= SLICE_ITEMS;
    listing->items_count += 1 + (uint32_t)(key.count / SHORT_KEY_BYTES_MAX);
    if (listing->is_cut) {
        (void)key_copy_set(&listing->next, call->exchange->pool, env_key);
        return false;
    }

    if (value.data == NULL) return true;
    if (listing->id != 0 && key.count > 0) {
        listing->is_denied = !exchange_may_read(call->exchange, key);
        if (listing->is_denied) return false;
        message_add_bytes_element(&call->rows, call->encoding, FIELD_KEYS, key);
    }
    if (listing->id == 0 && key.count == 0) add_lease(listing, env_key, value);

    /* The keys follow their lease, which is removed again if the caller may not use it. */
    if (id == listing->ownerless && key.count > 0 && !exchange_may_write(call->exchange, key))
        call->rows.count = TL_MIN(call->rows.count, listing->ownerless_at);
    return !listing->is_damaged;
}

static void describe_listing(struct exchange *exchange, struct prefetch *prefetch)
{
    static const uint8_t kinds[] = {ENV_KEY_LEASE, ENV_KEY_LEASE + 1};
    const struct etcd_call *call = call_of(exchange);
    const struct listing *listing = call->state;
    struct bytes next = key_copy_bytes(&listing->next);
    if (call->request_type == &etcd__time_to_live_request__descriptor) {
        const Etcd__TimeToLiveRequest *request = call->request;
        prefetch_add_lease(prefetch, TL_MAX((uint64_t)request->id, 1u),
                           next.count > 0 ? bytes_skip(next, LEASE_KEY_BYTES) : next,
                           request->keys ? SLICE_ITEMS + 1 : 1, false);
        return;
    }
    const struct prefetch_range range = {.start = next.count > 0 ? next : bytes_make(&kinds[0], 1),
                                         .end = bytes_make(&kinds[1], 1),
                                         .items_max = SLICE_ITEMS + 1,
                                         .bytes_max = SIZE_MAX};
    prefetch_add_range(prefetch, &range);
}

static void list(struct etcd_call *call, struct view_reader *reader)
{
    struct exchange *exchange = call->exchange;
    struct listing *listing = call->state;

    /* The start key is a copy, because on_item() overwrites listing->next during the walk. */
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes start = lease_key_make(TL_MAX(listing->id, 1u), bytes_make(NULL, 0), space);
    if (listing->next.count > 0)
        start =
            bytes_make(memcpy(space, listing->next.data, listing->next.count), listing->next.count);
    listing->items_count = 0;
    listing->is_cut = false;

    struct tl_fault fault = {.reason = "a lease is damaged", .group = exchange->group};
    enum tl_err err = view_walk(reader, start, false, on_item, listing, &fault);
    if (listing->is_damaged) err = TL_ERR_CORRUPT;

    if (err != TL_OK) {
        call_fail_with(call, exchange_view_failed(exchange, err, &fault));
    } else if (listing->is_denied) {
        call_fail(call, ETCD_DENIED);
    } else if (call->rows.is_refused) {
        call_fail(call, ETCD_OVERLOADED);
    } else if (listing->is_cut) {
        exchange_use_turn(exchange, HTTP_TURN_BYTES);
        exchange_pause_view(exchange);
    } else {
        message_set_elements(exchange->pool, listing->response,
                             listing->id != 0 ? FIELD_KEYS : FIELD_LEASES, text_bytes(&call->rows));
        call_respond(call, listing->response);
    }
}

/* Fills in the TimeToLive response. Returns true if the lease's keys still have to be listed;
 * otherwise responds and returns false. */
static bool fill_time_to_live(struct etcd_call *call, struct view_reader *reader)
{
    struct exchange *exchange = call->exchange;
    const Etcd__TimeToLiveRequest *request = call->request;
    struct listing *listing = call->state;
    Etcd__TimeToLiveResponse *response = (Etcd__TimeToLiveResponse *)listing->response;
    struct lease lease = {};
    struct tl_fault fault;
    listing->id = (uint64_t)request->id;
    enum tl_err err =
        listing->id != 0 ? scan_get_lease(reader, listing->id, &lease, &fault) : TL_OK;
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) {
        call_fail_with(call, exchange_view_failed(exchange, err, &fault));
        return false;
    }

    response->id = request->id;
    response->ttl = -1;
    if (lease.deadline_us != 0 && request->keys && !exchange_may_use_lease(exchange, &lease)) {
        call_fail(call, ETCD_DENIED);
        return false;
    }

    if (lease.deadline_us != 0) {
        uint64_t now_us = node_lease_time_us(exchange->server->node, NODE_DATA_GROUP);
        response->ttl = (int64_t)TL_MIN(ttl_of_deadline(now_us, lease.deadline_us), lease.ttl_s) -
                        1; /* etcd rounds down */
        response->grantedttl = (int64_t)lease.ttl_s;
        if (request->keys) return true;
    }
    call_respond(call, response);
    return false;
}

static void on_view(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    struct etcd_call *call = call_of(exchange);
    const struct listing *listing = call->state;
    if (err != TL_OK) {
        call_fail_with(call, err);
        return;
    }
    (void)call_header(call, exchange->revision);
    bool is_for_lease = call->request_type == &etcd__time_to_live_request__descriptor;
    if (!is_for_lease || listing->next.count > 0 || fill_time_to_live(call, reader))
        list(call, reader);
}

static void start_listing(struct etcd_call *call, ProtobufCMessage *response, bool is_only_ttl)
{
    if (!exchange_authorize_lease_read(call->exchange, is_only_ttl)) return;
    struct listing *listing = exchange_alloc(call->exchange, sizeof *listing);
    *listing = (struct listing){.call = call, .response = response};
    call->state = listing;
    call->rows = respond_make_text(call->exchange, ROWS_BYTES);
    exchange_set_prefetch(call->exchange, describe_listing, true);
    call->exchange->prefetch.is_required = true;
    exchange_view(call->exchange, on_view);
}

void serve_time_to_live(struct etcd_call *call)
{
    const Etcd__TimeToLiveRequest *request = call->request;
    Etcd__TimeToLiveResponse *response = call_new(call, &etcd__time_to_live_response__descriptor);
    response->header = &call->header;
    start_listing(call, &response->base, !request->keys);
}

void serve_leases(struct etcd_call *call)
{
    Etcd__LeasesResponse *response = call_new(call, &etcd__leases_response__descriptor);
    response->header = &call->header;
    start_listing(call, &response->base, false);
}
