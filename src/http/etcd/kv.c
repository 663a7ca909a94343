/* kv.c - the calls Range, RangeStream, Put, DeleteRange and Compact. */

#include "call.h"

static const ProtobufCBinaryData no_end;

/* Responds with call->state, whose header is set. */
static void respond_state(struct etcd_call *call, uint64_t revision)
{
    (void)revision;
    call_respond(call, call->state);
}

/* ---- Range ---- */

enum etcd_status range_check(const Etcd__RangeRequest *request)
{
    if (request->key.len == 0) return ETCD_NO_KEY;
    bool is_known = (unsigned)request->sort_order <= ETCD__SORT_ORDER__DESCEND &&
                    (unsigned)request->sort_target <= ETCD__SORT_TARGET__VALUE;
    return is_known ? ETCD_OK : ETCD_SORT_OPTION;
}

/* Returns what is wrong with a request of RangeStream, which in etcd has fewer options. */
static enum etcd_status range_stream_check(const Etcd__RangeRequest *request)
{
    enum etcd_status status = range_check(request);
    if (status != ETCD_OK) return status;
    bool is_by_key = request->sort_order == ETCD__SORT_ORDER__ASCEND &&
                     request->sort_target == ETCD__SORT_TARGET__KEY;
    if (request->sort_order != ETCD__SORT_ORDER__NONE && !is_by_key) return ETCD_STREAM_SORTED;
    return range_has_filters(request) ? ETCD_STREAM_FILTERED : ETCD_OK;
}

struct range_call {
    Etcd__RangeResponse response;
    struct list_rest rest;
    bool is_stream;
};

static void on_range_read(struct etcd_call *call, uint64_t revision)
{
    struct range_call *state = call->state;
    state->response.header = call_header(call, revision);
    Etcd__RangeStreamResponse last = ETCD__RANGE_STREAM_RESPONSE__INIT;
    last.range_response = &state->response;
    ProtobufCMessage *response = state->is_stream ? &last.base : &state->response.base;
    if (state->rest.rows_count > 0) {
        list_respond(call, response, &state->rest);
    } else {
        call_respond(call, response);
    }
}

static void start_range(struct etcd_call *call, bool is_stream)
{
    const Etcd__RangeRequest *request = call->request;
    enum etcd_status status = is_stream ? range_stream_check(request) : range_check(request);
    if (status != ETCD_OK) {
        call_fail(call, status);
        return;
    }
    struct key_range range = key_range_make(call->exchange->pool, request->key, request->range_end);
    if (!call_authorize(call, RIGHT_READ, range)) return;

    struct range_call *state = exchange_alloc(call->exchange, sizeof *state);
    *state = (struct range_call){.response = ETCD__RANGE_RESPONSE__INIT, .is_stream = is_stream};
    call->state = state;

    /* Go's client repeats a refused Range on another node, but never a RangeStream. A serializable
     * read needs no leader. */
    call->exchange->awaits_leader =
        is_stream && !request->serializable && !etcd_requires_leader(call->exchange);
    reads_begin(call, 1);
    reads_add(call, (struct read){.request = request,
                                  .range = range,
                                  .response = &state->response.base,
                                  .field = FIELD_KVS,
                                  .rest = range.is_single ? NULL : &state->rest});
    reads_run(call, request->serializable, on_range_read);
}

void serve_range(struct etcd_call *call)
{
    start_range(call, false);
}

void serve_range_stream(struct etcd_call *call)
{
    start_range(call, true);
}

/* ---- Put ---- */

enum etcd_status put_check(const Etcd__PutRequest *request)
{
    if (request->key.len == 0) return ETCD_NO_KEY;
    if (request->ignore_value && request->value.len > 0) return ETCD_VALUE_PROVIDED;
    if (request->ignore_lease && request->lease != 0) return ETCD_LEASE_PROVIDED;
    return request->key.len <= KEY_BYTES_MAX ? ETCD_OK : ETCD_TOO_LARGE;
}

static void on_put(struct etcd_call *call, const struct kv_result *result)
{
    const Etcd__PutRequest *request = call->request;
    Etcd__PutResponse *response = call_new(call, &etcd__put_response__descriptor);
    response->header = call_header(call, result->group_revision);
    if (!request->prev_kv || result->status != KV_REPLACED) {
        call_respond(call, response);
        return;
    }
    call->state = response;
    reads_begin(call, 1);
    reads_add_previous(call, key_range_make(call->exchange->pool, request->key, no_end), 0,
                       &response->base);
    reads_run_after(call, result, result->group_revision - 1, respond_state);
}

static void start_put(struct etcd_call *call)
{
    const Etcd__PutRequest *request = call->request;
    if (request->ignore_value || request->ignore_lease) {
        txn_put(call);
        return;
    }
    struct command command = {
        .type = COMMAND_PUT,
        .key = bytes_of_field(request->key),
        .value = bytes_of_field(request->value),
        .is_timed = request->lease != 0,
        .lease = (uint64_t)request->lease,
    };
    call_write(call, &command, on_put);
}

void serve_put(struct etcd_call *call)
{
    const Etcd__PutRequest *request = call->request;
    enum etcd_status status = put_check(request);
    if (status != ETCD_OK) {
        call_fail(call, status);
        return;
    }
    call->exchange->key = bytes_of_field(request->key);
    if (request->prev_kv) exchange_note_key(call->exchange, call->exchange->key);
    if (exchange_authorize_key(call->exchange, RIGHT_WRITE))
        reads_admit_write(call, request->prev_kv, start_put);
}

/* ---- DeleteRange: one log entry, or if that is allowed, steps with their own timeouts ---- */

struct deletion {
    Etcd__DeleteResponse response;
    struct key_range rest;
    enum deletion_extent extent; /* that of the step in progress, or else of the next step */
    bool is_last;
    struct key_copy next[2]; /* alternating buffers for a step's start and end keys */
    uint32_t steps_count;
};

static void on_step(struct etcd_call *call, const struct kv_result *result);

static void start_step(struct etcd_call *call, uint64_t revision)
{
    struct deletion *deletion = call->state;
    (void)revision;
    if (deletion->is_last) {
        call_respond(call, &deletion->response);
        return;
    }
    struct command command = {.type = COMMAND_DELETE_RANGE,
                              .extent = deletion->extent,
                              .key = deletion->rest.start,
                              .value = deletion->rest.end};
    call->exchange->deadline_ns = 0;
    call_write(call, &command, on_step);
}

static void on_step(struct etcd_call *call, const struct kv_result *result)
{
    const Etcd__DeleteRequest *request = call->request;
    struct deletion *deletion = call->state;
    if (result->status == KV_TXN_TOO_LARGE) {
        call->has_written = false;
        call_fail(call, deletion->extent == DELETION_LARGE ? ETCD_NOT_ATOMIC : ETCD_NOT_WHOLE);
        return;
    }
    deletion->extent = DELETION_STEP;
    struct key_range deleted = deletion->rest;
    deletion->response.header = call_header(call, result->group_revision);
    deletion->response.deleted += (int64_t)result->deleted_count;

    /* A step that has not finished the range returns the key at which to continue. */
    deletion->is_last = result->results.count == 0;
    if (!deletion->is_last) {
        struct key_copy *next = &deletion->next[deletion->steps_count++ % 2];
        deletion->rest.start = deleted.end =
            key_copy_set(next, call->exchange->pool, result->results);
    }

    if (!request->prev_kv || result->deleted_count == 0) {
        start_step(call, 0);
        return;
    }

    /* The previous rows are those of the step's range, one revision before the deletion. */
    reads_begin(call, 1);
    reads_add_previous(call, deleted, 0, &deletion->response.base);
    reads_run_after(call, result, result->group_revision - 1, start_step);
}

static enum deletion_extent choose_extent(const struct etcd_call *call)
{
    const Etcd__DeleteRequest *request = call->request;
    const struct http_server *server = call->exchange->server;
    if (!http_has_format_9(server)) return DELETION_STEP;
    if (server->options.allows_stepwise_deletes) return DELETION_WHOLE_OR_STEP;

    /* A large deletion may drop previous rows, from which the response would be made. */
    return request->prev_kv ? DELETION_WHOLE : http_atomic_extent(server);
}

static void start_deletion(struct etcd_call *call)
{
    struct deletion *deletion = call->state;
    deletion->extent = choose_extent(call);
    start_step(call, 0);
}

void serve_delete(struct etcd_call *call)
{
    const Etcd__DeleteRequest *request = call->request;
    if (request->key.len == 0) {
        call_fail(call, ETCD_NO_KEY);
        return;
    }
    struct deletion *deletion = exchange_alloc(call->exchange, sizeof *deletion);
    *deletion = (struct deletion){
        .response = ETCD__DELETE_RESPONSE__INIT,
        .rest = key_range_make(call->exchange->pool, request->key, request->range_end),
    };
    call->state = deletion;
    if (request->prev_kv) call_note_read(call, deletion->rest);
    if (call_authorize(call, RIGHT_WRITE, deletion->rest))
        reads_admit_write(call, request->prev_kv, start_deletion);
}

/* ---- Compact ---- */

static void on_compacted(struct etcd_call *call, const struct kv_result *result)
{
    const Etcd__CompactRequest *request = call->request;
    if (result->status == KV_CONDITION_FAILED) {
        call->has_written = false;
        call_fail(call, (uint64_t)request->revision > result->group_revision ? ETCD_FUTURE
                                                                             : ETCD_COMPACTED);
        return;
    }
    Etcd__HeaderResponse response = ETCD__HEADER_RESPONSE__INIT;
    response.header = call_header(call, result->group_revision);
    call_respond(call, &response);
}

void serve_compact(struct etcd_call *call)
{
    const Etcd__CompactRequest *request = call->request;
    const struct scan_range all_keys = {};
    if (!exchange_authorize_range(call->exchange, RIGHT_WRITE, &all_keys)) return;
    if (request->revision < 0) {
        call_fail(call, ETCD_COMPACTED);
        return;
    }
    struct command command = {.type = COMMAND_COMPACT,
                              .is_extended = true,
                              .compact_revision = (uint64_t)request->revision};
    call_write(call, &command, on_compacted);
}
