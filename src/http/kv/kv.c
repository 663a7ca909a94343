/* kv.c - /v1/kv/{key}: reads and writes values by key, with standard HTTP semantics. */

#include "kv.h"

#include "trilith/wire/txn.h"

#define PREFIX "/v1/kv/"
#define RESPONSE_FIXED_BYTES 160u

/* ---- responses to writes ---- */

static void add_outcome(struct text *text, const struct exchange *exchange,
                        const struct kv_result *result)
{
    item_add_key(text, exchange->key);
    json_write_u64(text, "revision", result->revision);
    if (exchange->command_type == COMMAND_DELETE) {
        json_write_bool(text, "deleted", true);
        return;
    }

    json_write_u64(text, "version", result->version);
    enum command_type type = exchange->command_type;
    if (command_has_flag(type, CMD_HAS_OPERAND)) json_write_i64(text, "value", result->new_value);
    if (!command_has_flag(type, CMD_HAS_VALUE)) return;

    if (type == COMMAND_APPEND) json_write_u64(text, "length", result->new_length);
    json_write_bool(text, "replaced", result->status == KV_REPLACED);
}

void kv_on_written(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    if (!exchange_expect_ok(exchange, err)) return;
    if (result->status == KV_CONDITION_FAILED) {
        respond_condition_failed(exchange, result->revision);
        return;
    }
    const struct failure *failure = failure_of_result(exchange, result);
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }

    respond_etag(exchange, result->revision);
    struct text text = text_make(exchange->pool, RESPONSE_FIXED_BYTES + exchange->key.count * 2);
    json_begin_document(&text);
    add_outcome(&text, exchange, result);
    json_end_object(&text);
    bool is_created =
        result->status == KV_CREATED && command_has_flag(exchange->command_type, CMD_HAS_VALUE);
    respond_json(exchange, is_created ? 201 : 200, &text);
}

/* ---- a put that keeps the key's expiry ----
 *
 * Only a put in a transaction can keep an expiry. The request is therefore sent as a transaction
 * with one operation, and its result is translated into that of a single put. */

static void on_conflicting_row(struct exchange *exchange, enum tl_err err,
                               const struct row_view *row)
{
    if (err == TL_ERR_NOT_FOUND || exchange_expect_ok(exchange, err))
        respond_condition_failed(exchange, err == TL_OK ? row->header.revision : 0);
}

static void on_kept(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    if (!exchange_expect_ok(exchange, err)) return;
    bool has_succeeded = (result->flags & KV_RESULT_ELSE) == 0;
    if (!has_succeeded && exchange->options.condition == CONDITION_REVISION) {
        /* A get in the transaction could not provide the key's revision, because an idempotency
         * record does not keep the result of a get with a large value. */
        exchange->options.consistency = NODE_LINEARIZABLE;
        exchange_read(exchange, on_conflicting_row);
        return;
    }

    struct kv_result put = {.status = result->status};
    if (!has_succeeded) {
        put.status = KV_CONDITION_FAILED;
    } else if (result->status == KV_CONDITION_FAILED) {
        put.status = KV_NOT_FOUND;
    } else if (result->status == KV_TXN) {
        struct reader results = reader_make(result->results);
        struct txn_result only;
        if (txn_result_decode(&results, &only) != TL_OK) {
            respond_failure(exchange, failure_of_err(TL_ERR_UNKNOWN));
            return;
        }
        put = (struct kv_result){
            .status = only.status, .revision = only.revision, .version = only.version};
    }
    exchange->command_type = COMMAND_PUT;
    kv_on_written(exchange, TL_OK, &put);
}

/* Encodes the put and the request's condition as a transaction. Returns NULL if it is too large. */
static struct buf *encode_keeping(const struct exchange *exchange, const struct command *put)
{
    const struct request_options *options = &exchange->options;
    bool has_revision = options->condition == CONDITION_REVISION;
    struct txn_condition condition = {.type = has_revision ? TXN_IF_REVISION : TXN_IF_EXISTS,
                                      .number = has_revision ? options->condition_revision : 1,
                                      .key = exchange->key};
    struct txn_op op = {.type = COMMAND_PUT,
                        .value_is_json = put->value_is_json,
                        .keeps_expiry = true,
                        .key = exchange->key,
                        .content_type = put->content_type,
                        .value = put->value};
    return txn_encode(&(struct txn){.conditions_count = options->condition != CONDITION_NONE,
                                    .conditions = &condition,
                                    .ops_count[TXN_THEN] = 1,
                                    .ops[TXN_THEN] = &op});
}

static void write_keeping(struct exchange *exchange, const struct command *put)
{
    if (put->is_timed || exchange->options.condition == CONDITION_ABSENT) {
        respond_refusal(exchange, put->is_timed ? REFUSAL_KEEP_AND_SET : REFUSAL_KEEP_ABSENT);
        return;
    }
    struct buf *body = encode_keeping(exchange, put);
    if (body == NULL) {
        respond_refusal(exchange, REFUSAL_KEEP_LARGE);
        return;
    }
    struct command command = {.type = COMMAND_TXN, .is_extended = true, .value = buf_bytes(body)};
    exchange_write(exchange, &command, on_kept);
    buf_release(body);
}

/* ---- parsing requests ---- */

enum {
    PARAM_KEY,
    PARAM_CONSISTENCY,
    PARAM_TTL,
    PARAM_LEASE,
    PARAM_OP,
    PARAM_BY,
    PARAM_HOLDER,
    PARAM_WAIT,
    PARAMS_COUNT
};
#define PARAM_KEEP_EXPIRY PARAM_OP /* a PUT has this parameter in place of op */

struct params {
    struct query_param all[PARAMS_COUNT];
};

/* Parses the query, key and options of a write. Responds and returns false if one is invalid. */
static bool parse_request(struct exchange *exchange, struct params *params, struct command *command)
{
    *params = (struct params){{{.name = "key"},
                               {.name = "consistency"},
                               {.name = "ttl"},
                               {.name = "lease"},
                               {.name = exchange->method == METHOD_PUT ? "keep_expiry" : "op"},
                               {.name = "by"},
                               {.name = "holder"},
                               {.name = "wait"}}};

    /* Each method accepts only the first few of these parameters; the others are unknown to it. */
    size_t params_count = PARAM_CONSISTENCY + 1;
    if (exchange->method == METHOD_PUT) params_count = PARAM_KEEP_EXPIRY + 1;
    if (exchange->method == METHOD_POST) params_count = PARAMS_COUNT;
    if (!exchange_expect_query(exchange, params->all, params_count)) return false;

    const struct failure *failure = kv_parse_key(exchange, PREFIX, &params->all[PARAM_KEY]);
    if (failure == NULL)
        failure = exchange_parse_options(exchange, &params->all[PARAM_CONSISTENCY]);
    if (failure == NULL && command != NULL) {
        failure =
            kv_parse_expiry(exchange, &params->all[PARAM_TTL], &params->all[PARAM_LEASE], command);
    }
    if (failure != NULL) respond_failure(exchange, failure);
    return failure == NULL;
}

static void respond_invalid_json(struct exchange *exchange, struct bytes body)
{
    struct failure failure = *failure_of_refusal(REFUSAL_JSON);
    char fault[JSON_FAULT_BYTES], message[2 * JSON_FAULT_BYTES];
    json_format_fault(body, JSON_PLACE_FIRST, fault);
    (void)snprintf(message, sizeof message, "%s %s", failure.message, fault);
    failure.message = message;
    respond_failure(exchange, &failure);
}

/* Uses the body as the command's value. Responds with an error and returns false if it is too
 * large, or if its Content-Type is JSON and it is not valid JSON. */
static bool set_value(struct exchange *exchange, struct command *command)
{
    command->value = exchange->request.body;
    command->content_type = exchange->options.content_type;
    if (command->value.count > exchange->server->options.value_bytes_max) {
        respond_refusal(exchange, REFUSAL_VALUE_LARGE);
        return false;
    }
    if (!media_type_is(command->content_type, "application/json")) return true;
    bool is_append = command->type == COMMAND_APPEND;
    command->value_is_json =
        is_append ? json_is_valid_element(command->value) : json_is_valid(command->value);
    if (command->value_is_json) return true;

    if (is_append && json_is_valid(command->value)) {
        respond_refusal(exchange, REFUSAL_JSON_ELEMENT);
    } else {
        respond_invalid_json(exchange, command->value);
    }
    return false;
}

static void serve_key_put(struct exchange *exchange)
{
    struct params params;
    struct command command = {.type = COMMAND_PUT};
    if (!parse_request(exchange, &params, &command) || !set_value(exchange, &command)) return;

    bool keeps_expiry;
    const struct failure *failure =
        kv_parse_flag(exchange, &params.all[PARAM_KEEP_EXPIRY], &keeps_expiry);
    if (failure != NULL) {
        respond_failure(exchange, failure);
    } else if (keeps_expiry) {
        write_keeping(exchange, &command);
    } else {
        exchange_write(exchange, &command, kv_on_written);
    }
}

static void serve_key_delete(struct exchange *exchange)
{
    struct params params;
    struct command command = {.type = COMMAND_DELETE};
    if (!parse_request(exchange, &params, NULL)) return;
    exchange_write(exchange, &command, kv_on_written);
}

/* Parses the operation of a POST into `command`. Returns why it is refused, or REFUSAL_NONE. */
static enum refusal parse_op(const struct exchange *exchange, const struct params *params,
                             struct command *command)
{
    struct bytes op = params->all[PARAM_OP].value;
    const struct query_param *by = &params->all[PARAM_BY];
    bool is_lock = text_is(op, "lock");
    if (is_lock || text_is(op, "unlock")) {
        command->type = is_lock ? COMMAND_LOCK : COMMAND_UNLOCK;
        if (by->is_present) return REFUSAL_OP;
        return !is_lock && params->all[PARAM_WAIT].is_present ? REFUSAL_UNLOCK : REFUSAL_NONE;
    }
    if (params->all[PARAM_HOLDER].is_present || params->all[PARAM_WAIT].is_present)
        return REFUSAL_LOCK;

    if (text_is(op, "incr")) {
        command->type = COMMAND_INCR;
        command->increment = 1;
        if (by->is_present && !parse_i64(by->value, &command->increment)) return REFUSAL_OP;
    } else if (text_is(op, "append") && !by->is_present) {
        command->type = COMMAND_APPEND;
        return REFUSAL_NONE;
    } else if (text_is(op, "touch") && !by->is_present) {
        command->type = COMMAND_TOUCH;
        if (!command->is_timed) return REFUSAL_TOUCH;
    } else {
        return params->all[PARAM_OP].is_present ? REFUSAL_OP : REFUSAL_OP_MISSING;
    }
    return exchange->request.body.count > 0 ? REFUSAL_BODY : REFUSAL_NONE;
}

static void serve_post(struct exchange *exchange)
{
    struct params params;
    struct command command = {};
    if (!parse_request(exchange, &params, &command)) return;
    enum refusal refusal = parse_op(exchange, &params, &command);
    if (refusal != REFUSAL_NONE) {
        respond_refusal(exchange, refusal);
    } else if (command.type == COMMAND_LOCK) {
        lock_serve(exchange, command, &params.all[PARAM_HOLDER], &params.all[PARAM_WAIT]);
    } else if (command.type == COMMAND_UNLOCK) {
        unlock_serve(exchange, command, &params.all[PARAM_HOLDER]);
    } else if (!command_has_flag(command.type, CMD_HAS_VALUE) || set_value(exchange, &command)) {
        exchange_write(exchange, &command, kv_on_written);
    }
}

/* ---- reads ---- */

void kv_respond_row(struct exchange *exchange, const struct row_view *row)
{
    respond_etag(exchange, row->header.revision);
    if (row->header.ttl_s != 0) respond_number(exchange, "Trilith-TTL", row->header.ttl_s);
    uint64_t lease = row->header.expiry.lease;
    if (lease != 0) respond_number(exchange, "Trilith-Lease", lease);
    respond_sandbox(exchange);
    if (exchange_has_etag(exchange, row->header.revision)) {
        respond_empty(exchange, 304);
        return;
    }

    struct bytes content_type = respond_copy(exchange, content_type_to_send(row->content_type));
    if (content_type.count == 0) content_type = bytes_of("application/octet-stream");
    /* A HEAD needs the value's length only. */
    bool is_head = exchange->method == METHOD_HEAD;
    struct bytes value = is_head ? row->value : respond_copy(exchange, row->value);
    respond(exchange, 200, content_type, value);
}

static void on_row(struct exchange *exchange, enum tl_err err, const struct row_view *row)
{
    if (err == TL_OK) {
        kv_respond_row(exchange, row);
    } else if (err == TL_ERR_NOT_FOUND) {
        respond_failure(exchange, failure_of_outcome(KV_NOT_FOUND));
    } else {
        respond_failure(exchange, kv_failure_of_read(exchange, err));
    }
}

static void serve_get(struct exchange *exchange)
{
    struct query_param params[] = {{.name = "key"}, {.name = "consistency"}, {.name = "at"}};
    if (!exchange_expect_query(exchange, params, TL_COUNT_OF(params))) return;
    const struct failure *failure = kv_parse_key(exchange, PREFIX, &params[PARAM_KEY]);
    if (failure == NULL) failure = exchange_parse_options(exchange, &params[PARAM_CONSISTENCY]);
    if (failure == NULL && params[2].is_present) {
        raft_group group = node_group_of_key(exchange->server->node, exchange->key);
        failure = kv_parse_at(exchange, &params[2], group);
    }
    if (failure != NULL) {
        respond_failure(exchange, failure);
    } else {
        exchange_read(exchange, on_row);
    }
}

void kv_serve(struct exchange *exchange)
{
    switch (exchange->method) {
    case METHOD_GET:
    case METHOD_HEAD:
        serve_get(exchange);
        return;
    case METHOD_PUT:
        serve_key_put(exchange);
        return;
    case METHOD_DELETE:
        serve_key_delete(exchange);
        return;
    case METHOD_POST:
        serve_post(exchange);
        return;
    default:
        respond_method(exchange, "GET, HEAD, PUT, DELETE, POST");
        return;
    }
}
