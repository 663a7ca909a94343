/* txn.c - POST /v1/txn: executes operations on several keys atomically. */

#include "kv.h"
#include "trilith/wire/formats.h"
#include "txn_parse.h"

#define RESPONSE_FIXED_BYTES 256u
#define RESPONSE_RESULT_BYTES 128u
#define LARGE_BODY_BYTES (1024u * 1024u) /* a larger body waits for a turn with a budget */

/* A response that is being written as JSON: a small one in one turn, a large one in slices. */
struct txn_response {
    const struct txn *txn; /* the request; begin_response() sets the other fields */
    bool has_succeeded;
    uint64_t revision;
    struct text text;
    struct reader results;
    const struct txn_op *ops;
    uint32_t ops_count;
    uint32_t position; /* index of the next operation, or of the one whose value is being added */
    bool is_in_value;
    struct item_value value;
    struct txn_result result; /* result at `position`, while is_in_value */
};

static void add_result_head(struct txn_response *response)
{
    struct text *text = &response->text;
    const struct txn_op *op = &response->ops[response->position];
    json_begin_object(text, NULL);
    json_write_plain(text, "op", command_row(op->type)->name);
    item_add_key(text, op->key);
    if (op->type != COMMAND_GET) return;
    response->is_in_value = response->result.status == KV_FOUND;
    json_write_bool(text, "exists", response->is_in_value);
    if (response->is_in_value) item_value_begin(text, response->result.value, &response->value);
}

static void end_value(struct txn_response *response)
{
    struct text *text = &response->text;
    response->is_in_value = false;
    item_value_end(text, &response->value);
    item_add_content_type(text, response->result.content_type);
}

static void add_result_end(struct txn_response *response)
{
    struct text *text = &response->text;
    const struct txn_result *result = &response->result;
    enum command_type type = response->ops[response->position].type;
    if (type == COMMAND_DELETE) {
        json_write_bool(text, "deleted", result->status == KV_DELETED);
    } else if (command_has_flag(type, CMD_HAS_OPERAND)) {
        json_write_i64(text, "value", result->new_value);
    } else if (type == COMMAND_APPEND) {
        json_write_u64(text, "length", result->new_length);
    }

    if (result->revision != 0) {
        json_write_u64(text, "revision", result->revision);
    } else if (result->status != KV_NOT_FOUND) {
        json_write_null(text, "revision"); /* a write in another tablet than the home */
    }
    if (result->version != 0) json_write_u64(text, "version", result->version);
    if (result->status == KV_CREATED) json_write_bool(text, "replaced", false);
    if (result->status == KV_REPLACED) json_write_bool(text, "replaced", true);
    json_end_object(text);
    response->position++;
}

/* Adds the next part of the results, at most about HTTP_PIECE_BYTES. Returns false if the results
 * do not match the operations. */
static bool add_step(struct txn_response *response)
{
    if (!response->is_in_value) {
        if (txn_result_decode(&response->results, &response->result) != TL_OK) return false;
        add_result_head(response);
    } else {
        item_value_add_piece(&response->text, &response->value, HTTP_PIECE_BYTES);
        if (response->value.left.count == 0) end_value(response);
    }
    if (!response->is_in_value) add_result_end(response);
    return true;
}

static void add_outcome(struct text *text, const struct txn_response *response)
{
    json_begin_document(text);
    json_write_bool(text, "succeeded", response->has_succeeded);
    json_write_u64(text, "revision", response->revision);
}

static void respond_without_results(struct exchange *exchange)
{
    struct text text = text_make(exchange->pool, RESPONSE_FIXED_BYTES);
    add_outcome(&text, exchange->handler_state);
    json_write_null(&text, "results");
    json_end_object(&text);
    respond_json(exchange, 200, &text);
}

static bool only_reads(const struct txn_response *response)
{
    for (uint32_t i = 0; i < response->ops_count; i++) {
        if (response->ops[i].type != COMMAND_GET) return false;
    }
    return true;
}

/* Responds when there is no memory for the results. A transaction that has written gets a response
 * without results, because 429 would mean that nothing was executed. */
static void respond_without_memory(struct exchange *exchange)
{
    if (only_reads(exchange->handler_state)) {
        respond_failure(exchange, failure_of_err(TL_ERR_FULL));
    } else {
        respond_without_results(exchange);
    }
}

static void continue_response(struct exchange *exchange)
{
    struct txn_response *response = exchange->handler_state;
    struct text *text = &response->text;
    while (response->position < response->ops_count && !text->is_refused) {
        /* Only results that keep_results() has kept survive a pause. Others are borrowed from the
         * node's callback. */
        if (!http_turn_has_budget(exchange->server) && exchange->kept != NULL) {
            exchange_pause(exchange, continue_response);
            return;
        }

        size_t before = text->count;
        if (!add_step(response)) {
            respond_failure(exchange, failure_of_err(TL_ERR_UNKNOWN));
            return;
        }
        if (!text->is_refused) exchange_use_turn(exchange, text->count - before);
    }

    json_end_array(text);
    json_end_object(text);
    if (text->is_refused) {
        respond_without_memory(exchange);
    } else if (!reader_is_done(&response->results)) {
        respond_failure(exchange, failure_of_err(TL_ERR_UNKNOWN));
    } else {
        respond_json(exchange, 200, text);
    }
}

/* Returns an upper bound of the size of the results in JSON. It allows for both encodings of each
 * value, because a check for UTF-8 would take too long for one turn. */
static size_t results_bytes_max(const struct txn_response *response)
{
    struct reader results = response->results;
    struct txn_result result;
    size_t bytes = 0;
    for (uint32_t i = 0; i < response->ops_count; i++) {
        if (txn_result_decode(&results, &result) != TL_OK) break; /* add_step() reports errors */
        bytes +=
            RESPONSE_FIXED_BYTES + 6 * (response->ops[i].key.count + result.content_type.count);
        bytes += TL_MAX(text_json_bytes(result.value), (result.value.count + 2) / 3 * 4);
    }
    return bytes;
}

/* Large results are kept and encoded in later turns. The whole response is reserved first;
 * otherwise many partial responses could use up the memory, and few of them would be completed. */
static void keep_results(struct exchange *exchange, const struct kv_result *result)
{
    struct txn_response *response = exchange->handler_state;
    struct buf *shared = result->results_buf;
    size_t kept_bytes = shared != NULL ? shared->capacity : result->results.count;
    size_t response_bytes = results_bytes_max(response);
    if (!exchange_reserve(exchange, kept_bytes + response_bytes)) {
        respond_without_memory(exchange);
        return;
    }
    exchange_keep(exchange, shared != NULL ? buf_acquire(shared) : buf_copy(result->results));
    if (shared == NULL) response->results = reader_make(buf_bytes(exchange->kept));
    (void)text_reserve(&response->text, response_bytes); /* continue_response() checks is_refused */
    exchange_pause(exchange, continue_response);
}

/* Returns whether the results and their keys are few enough to be encoded in one turn. */
static bool is_small(const struct txn_response *response)
{
    size_t bytes = reader_left(&response->results);
    for (uint32_t i = 0; i < response->ops_count; i++) bytes += response->ops[i].key.count;
    return bytes <= HTTP_PIECE_BYTES;
}

static void begin_response(struct exchange *exchange, const struct kv_result *result)
{
    bool has_succeeded = (result->flags & KV_RESULT_ELSE) == 0;
    enum txn_branch branch = has_succeeded ? TXN_THEN : TXN_ELSE;
    struct txn_response *response = exchange->handler_state;
    *response = (struct txn_response){
        .txn = response->txn,
        .has_succeeded = has_succeeded,
        .revision = result->revision,
        .results = reader_make(result->results),
        .ops = response->txn->ops[branch],
        .ops_count = response->txn->ops_count[branch],
    };

    /* The request is a repeat whose results were too large for the idempotency record, or the
     * results of a transaction across tablets were lost. */
    if (result->results.count == 0 && response->ops_count > 0) {
        respond_without_results(exchange);
        return;
    }

    response->text = respond_make_text(exchange, RESPONSE_FIXED_BYTES + result->results.count +
                                                     response->ops_count * RESPONSE_RESULT_BYTES);
    add_outcome(&response->text, response);
    json_begin_array(&response->text, "results");
    if (is_small(response)) {
        continue_response(exchange);
    } else {
        keep_results(exchange, result);
    }
}

static void on_written(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    if (!exchange_expect_ok(exchange, err)) return;
    if (!kv_status_is_recorded(result->status)) {
        respond_failure(exchange, failure_of_result(exchange, result));
        return;
    }
    if (result->status == KV_TXN_TOO_LARGE && result->failed_position == TXN_FAILED_IN_CONDITIONS) {
        respond_refusal(exchange, REFUSAL_TXN_COMPARES);
        return;
    }
    if (result->status != KV_TXN) {
        bool is_else = (result->flags & KV_RESULT_ELSE) != 0;
        /* Only a put with keep_expiry fails with KV_CONDITION_FAILED, if its key is absent. */
        enum kv_status status =
            result->status == KV_CONDITION_FAILED ? KV_NOT_FOUND : result->status;
        respond_operation_failed(exchange, failure_of_outcome(status), is_else ? "else" : "then",
                                 (uint64_t)result->failed_position);
        return;
    }
    begin_response(exchange, result);
}

/* Returns the group that holds all keys of the transaction, or GROUP_NONE if they are in
 * several. */
static raft_group group_of(const struct exchange *exchange, const struct txn *txn)
{
    uint32_t tablets = http_is_sharded(exchange->server) ? txn_tablets(txn) : 0;
    if (tablets == 0) return NODE_DATA_GROUP; /* without keys any group will do */
    return __builtin_popcount(tablets) == 1 ? (raft_group)__builtin_ctz(tablets) : GROUP_NONE;
}

/* Returns why the transaction cannot use its leases, or keep an expiry, in the group that
 * group_of() has returned, or NULL. */
static const struct failure *check_expiries(const struct exchange *exchange, const struct txn *txn,
                                            raft_group group)
{
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            if (txn->ops[branch][i].keeps_expiry && group == GROUP_NONE)
                return failure_of_refusal(REFUSAL_KEEP_TXN);
            uint64_t lease = txn->ops[branch][i].lease;
            if (lease == 0) continue;
            if (group == GROUP_NONE) return failure_of_refusal(REFUSAL_LEASE_TXN);
            const struct failure *failure = kv_check_lease(exchange, lease, group);
            if (failure != NULL) return failure;
        }
    }
    return NULL;
}

/* Returns why the transaction is too large to span tablets, or NULL. */
static const struct failure *check_parts(const struct exchange *exchange, const struct txn *txn,
                                         const struct txn_traits *traits)
{
    if (txn_largest_part_bytes(txn) > TXN_BYTES_MAX) return failure_of_refusal(REFUSAL_TXN_PART);

    /* Some of these transactions would fit into the entries of format 8, but a client could not
     * predict which, because that depends on the tablets of its keys. */
    if (traits->is_compound && node_formats(exchange->server->node) < FORMATS_LONG_PARTS)
        return failure_of_refusal(REFUSAL_NOT_ENABLED);
    return NULL;
}

static void start_write(struct exchange *exchange, const struct txn *txn)
{
    struct txn_response *response = exchange_create_state(exchange, sizeof *response);
    response->txn = txn;
    raft_group group = group_of(exchange, txn);
    const struct txn_traits traits = txn_traits(txn);
    const struct failure *failure = check_expiries(exchange, txn, group);
    if (failure == NULL && group == GROUP_NONE) failure = check_parts(exchange, txn, &traits);
    if (failure == NULL && traits.is_compound &&
        !exchange_reserve_decoded(exchange, TXN_PARSE_LONG_LISTS_BYTES)) {
        failure = failure_of_err(TL_ERR_FULL);
    }
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }

    struct buf *body = txn_encode(txn);
    if (body == NULL) {
        respond_refusal(exchange, REFUSAL_TXN_CONTENT);
        return;
    }
    struct command command = {.type = COMMAND_TXN,
                              .value = buf_bytes(body),
                              .is_timed = traits.is_timed,
                              .is_extended = traits.is_extended || body->count > TXN_BYTES_MAX,
                              .is_compound = traits.is_compound};
    if (group != GROUP_NONE) exchange_set_tablet(exchange, group, true);
    exchange_write_in(exchange, group, &command, on_written);
    buf_release(body);
}

static void execute(struct exchange *exchange)
{
    /* Decoding escapes and base64 makes copies of keys and values. */
    struct bytes body = exchange->request.body;
    if (!exchange_reserve_decoded(exchange, body.count)) {
        respond_failure(exchange, failure_of_err(TL_ERR_FULL));
        return;
    }

    struct failure refused;
    const struct txn *txn =
        txn_parse(exchange->pool, body, exchange->server->options.value_bytes_max, &refused);
    if (txn == NULL) {
        respond_failure(exchange, &refused);
        return;
    }

    if (exchange_authorize_txn(exchange, txn)) start_write(exchange, txn);
}

/* Uses up the turn's budget, so that no turn parses two large bodies. */
static void execute_large(struct exchange *exchange)
{
    exchange_use_turn(exchange, exchange->request.body.count);
    execute(exchange);
}

void txn_serve(struct exchange *exchange)
{
    if (!exchange_expect_post(exchange)) return;

    if (!exchange_expect_query(exchange, NULL, 0)) return;
    const struct failure *failure = exchange_parse_options(exchange, NULL);
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }
    if (exchange->options.condition != CONDITION_NONE) {
        respond_refusal(exchange, REFUSAL_TXN_CONDITION);
        return;
    }

    size_t bytes = exchange->request.body.count;
    if (bytes > HTTP_TXN_BODY_BYTES_MAX) {
        respond_refusal(exchange, REFUSAL_TXN_LARGE);
    } else if (bytes > LARGE_BODY_BYTES) {
        exchange_use_turn(exchange, bytes); /* so that small responses keep their priority */
        exchange_pause(exchange, execute_large);
    } else {
        execute(exchange);
    }
}
