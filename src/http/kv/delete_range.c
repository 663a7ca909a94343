/* delete_range.c - DELETE /v1/kv: deletes the keys of a range.
 *
 * Without shards, the first log entry deletes the whole range if that fits into one revision.
 * Otherwise the request proceeds in steps: group by group, and within a group from the key at which
 * the previous step ended. Each step has a timeout and an idempotency record of its own. A repeated
 * request therefore replays the steps that were executed, and continues after them.
 */

#include "kv.h"

struct range_deletion {
    struct event_filter bounds;
    struct key_copy next;
    struct bytes start; /* the first key of the next step */
    struct hash128 idempotency_key;
    uint64_t steps_count;
    uint64_t deleted_count;
    raft_group group;
    enum deletion_extent extent; /* that of the next step */
};

static void start_step(struct exchange *exchange);

static void respond_error(struct exchange *exchange, const struct failure *failure)
{
    const struct range_deletion *deletion = exchange->handler_state;
    uint64_t deleted_count = deletion->deleted_count;
    struct failure partial = *failure;
    partial.is_unknown |= deleted_count > 0;
    respond_failure_with(exchange, &partial, "deleted", deleted_count);
}

static void on_step(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    struct range_deletion *deletion = exchange->handler_state;
    const struct failure *failure =
        err != TL_OK ? failure_of_err(err) : failure_of_result(exchange, result);

    /* The code session_copied promises that nothing was executed, and permits a repeat. */
    static const struct failure overtaken = {
        409, "stale_sequence",
        "another process has used this Trilith-Sequence in a part of the range", true};
    if (err == TL_OK && result->status == KV_SESSION_COPIED && deletion->deleted_count > 0)
        failure = &overtaken;
    if (err == TL_OK && result->status == KV_TXN_TOO_LARGE)
        failure = failure_of_refusal(REFUSAL_NOT_ATOMIC);
    if (failure != NULL) {
        respond_error(exchange, failure);
        return;
    }

    deletion->deleted_count += result->deleted_count;
    bool is_sharded = http_is_sharded(exchange->server);
    if (result->status == KV_DELETED && result->results.count > 0) {
        deletion->start = key_copy_set(&deletion->next, exchange->pool, result->results);
    } else if (is_sharded && deletion->group < TABLETS_COUNT) {
        deletion->group++;
        /* The first step in each tablet uses the session's own record, which orders the deletion
         * with the session's other writes. With a plain key, the numbering continues. */
        if (exchange->options.sequence != 0) deletion->steps_count = 0;
        deletion->start = deletion->bounds.start;
    } else {
        if (is_sharded) exchange->revision = exchange->causal_token_us = 0;
        struct text text = text_make(exchange->pool, 48);
        json_begin_document(&text);
        json_write_u64(&text, "deleted", deletion->deleted_count);
        json_write_bool(&text, "atomic", !is_sharded && deletion->steps_count == 1);
        json_end_object(&text);
        respond_json(exchange, 200, &text);
        return;
    }

    exchange->response_fields_count = 0; /* keep only the headers of the last step */
    exchange->deadline_ns = 0;
    start_step(exchange);
}

static void start_step(struct exchange *exchange)
{
    struct range_deletion *deletion = exchange->handler_state;
    exchange->options.idempotency_key = deletion->idempotency_key;
    exchange->options.idempotency_key.low += deletion->steps_count++;
    struct command command = {.type = COMMAND_DELETE_RANGE,
                              .extent = deletion->extent,
                              .key = deletion->start,
                              .value = deletion->bounds.end};
    deletion->extent = DELETION_STEP;
    exchange_write_in(exchange, deletion->group, &command, on_step);
}

static const struct failure *parse_request(struct exchange *exchange, struct scan_range *out_range,
                                           bool *out_is_atomic)
{
    struct query_param params[] = {{.name = "prefix"},
                                   {.name = "start"},
                                   {.name = "end"},
                                   {.name = "all"},
                                   {.name = "atomic"}};
    bool is_all = false;
    const struct failure *failure = exchange_parse_query(exchange, params, TL_COUNT_OF(params));
    if (failure == NULL) failure = exchange_parse_options(exchange, NULL);
    if (failure == NULL) failure = kv_parse_range(params, out_range);
    if (failure == NULL) failure = kv_parse_flag(exchange, &params[3], &is_all);
    if (failure == NULL) failure = kv_parse_flag(exchange, &params[4], out_is_atomic);
    if (failure != NULL) return failure;
    if (*out_is_atomic && http_is_sharded(exchange->server))
        return exchange_wrong_param(exchange, "atomic", "omitted in a cluster with shards");
    if (exchange->options.condition != CONDITION_NONE) {
        return failure_of_refusal(REFUSAL_NO_CONDITION);
    }

    /* An empty value is probably an unset variable, and must not widen the range. */
    bool is_all_requested = is_all && params[3].value.count > 0;
    for (size_t i = 0; i < 4 && !is_all_requested; i++) {
        if (params[i].is_present && params[i].value.count == 0) {
            return failure_of_refusal(REFUSAL_DELETE_ALL);
        }
    }
    return is_all == scan_range_is_all(out_range) ? NULL : failure_of_refusal(REFUSAL_DELETE_ALL);
}

void delete_range_serve(struct exchange *exchange)
{
    struct scan_range range;
    bool is_atomic;
    const struct failure *failure = parse_request(exchange, &range, &is_atomic);
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }
    if (!exchange_authorize_deletion(exchange, &range)) return;
    struct range_deletion *deletion = exchange_create_state(exchange, sizeof *deletion);
    *deletion = (struct range_deletion){.idempotency_key = exchange->options.idempotency_key,
                                        .group = NODE_DATA_GROUP};
    if (is_atomic) {
        deletion->extent = http_atomic_extent(exchange->server);
    } else if (!http_is_sharded(exchange->server) && http_has_format_9(exchange->server)) {
        deletion->extent = DELETION_WHOLE_OR_STEP;
    }
    event_filter_set_range(&deletion->bounds, range.prefix, range.start, range.end,
                           exchange_alloc(exchange, range.prefix.count + 1));
    deletion->start = deletion->bounds.start;
    start_step(exchange);
}
