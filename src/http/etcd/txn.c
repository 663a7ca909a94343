/* txn.c - etcd's Txn call.
 *
 *   check -> authorize -> check the revisions of gets -> write -> read the gets and previous rows
 *
 * The command contains the comparisons and the writes. Its result names the branches taken and
 * counts the events of each write, so that each get can be read as of its place in the transaction.
 */

#include "call.h"

static const ProtobufCBinaryData no_end;

struct branch {
    Etcd__RequestOp *const *ops;
    size_t count;
};

static struct branch branch_of(const Etcd__TxnRequest *request, enum txn_branch which)
{
    return which == TXN_THEN ? (struct branch){request->success, request->n_success}
                             : (struct branch){request->failure, request->n_failure};
}

/* Returns the keys of an operation, which must not be a nested transaction. */
static struct key_range range_of(const struct etcd_call *call, const Etcd__RequestOp *op)
{
    h2o_mem_pool_t *pool = call->exchange->pool;
    switch (op->is_case) {
    case ETCD__REQUEST_OP__IS_REQUEST_RANGE:
        return key_range_make(pool, op->request_range->key, op->request_range->range_end);
    case ETCD__REQUEST_OP__IS_REQUEST_PUT:
        return key_range_make(pool, op->request_put->key, no_end);
    default:
        return key_range_make(pool, op->request_delete_range->key,
                              op->request_delete_range->range_end);
    }
}

static bool is_nested(const Etcd__RequestOp *op)
{
    return op->is_case == ETCD__REQUEST_OP__IS_REQUEST_TXN;
}

static bool is_get(const Etcd__RequestOp *op)
{
    return op->is_case == ETCD__REQUEST_OP__IS_REQUEST_RANGE;
}

/* ---- checking ---- */

/* A summary of the operations in all branches, including nested ones. */
struct survey {
    bool has_writes;
    bool has_reads;       /* true if the response may have rows */
    int64_t revision_min; /* the lowest revision that a get names; 0 if none does */
    int64_t revision_max;
};

/* The state of a Txn call. */
struct transaction {
    const Etcd__TxnRequest *request;
    struct survey survey;
    Etcd__TxnResponse *response;
    Etcd__Header before; /* the header for operations that precede the first event */
    Etcd__Header after;
    bool is_put; /* true if the client has sent a Put, and gets only that operation's response */
};

static enum etcd_status check_comparison(const Etcd__Compare *compare)
{
    if (compare->key.len == 0) return ETCD_NO_KEY;
    if (compare->range_end.len > 0) return ETCD_COMPARED_RANGE;
    bool is_known = (unsigned)compare->result <= ETCD__COMPARE__RESULT__NOT_EQUAL &&
                    (unsigned)compare->target <= ETCD__COMPARE__TARGET__LEASE;
    return is_known ? ETCD_OK : ETCD_BAD_COMPARISON;
}

static enum etcd_status check_op(const Etcd__RequestOp *op, struct survey *survey)
{
    survey->has_writes |= !is_get(op);
    switch (op->is_case) {
    case ETCD__REQUEST_OP__IS_REQUEST_RANGE:
        survey->has_reads = true;
        break;
    case ETCD__REQUEST_OP__IS_REQUEST_PUT:
        survey->has_reads |= op->request_put->prev_kv != 0;
        return put_check(op->request_put);
    case ETCD__REQUEST_OP__IS_REQUEST_DELETE_RANGE:
        survey->has_reads |= op->request_delete_range->prev_kv != 0;
        return op->request_delete_range->key.len > 0 ? ETCD_OK : ETCD_NO_KEY;
    default:
        return ETCD_KEY_NOT_FOUND;
    }
    int64_t revision = op->request_range->revision;
    if (revision > 0 && (survey->revision_min == 0 || revision < survey->revision_min))
        survey->revision_min = revision;
    survey->revision_max = TL_MAX(survey->revision_max, revision);
    return range_check(op->request_range);
}

/* Returns what is wrong with a transaction, or ETCD_OK. As in etcd, the length of its longest list
 * is subtracted from the limit for nested transactions. */
static enum etcd_status check_txn(const Etcd__TxnRequest *request, uint32_t depth, size_t count_max,
                                  struct survey *survey)
{
    size_t count = TL_MAX(request->n_compare, TL_MAX(request->n_success, request->n_failure));
    enum etcd_status status = count <= count_max ? ETCD_OK : ETCD_TOO_MANY_OPS;
    for (size_t i = 0; i < request->n_compare && status == ETCD_OK; i++) {
        status = check_comparison(request->compare[i]);
    }
    for (enum txn_branch which = TXN_THEN; which <= TXN_ELSE; which++) {
        struct branch branch = branch_of(request, which);
        for (size_t i = 0; i < branch.count && status == ETCD_OK; i++) {
            const Etcd__RequestOp *op = branch.ops[i];
            if (!is_nested(op)) {
                status = check_op(op, survey);
            } else if (branch.count > 1 || depth == TXN_DEPTH_MAX) {
                status = ETCD_NESTED_TXN;
            } else {
                status = check_txn(op->request_txn, depth + 1, count_max - count, survey);
            }
        }
    }
    return status;
}

/* Responds and returns false if the caller lacks a right for any branch. */
static bool authorize(struct etcd_call *call, const Etcd__TxnRequest *request)
{
    for (size_t i = 0; i < request->n_compare; i++) {
        if (!call_authorize(call, RIGHT_READ,
                            key_range_make(call->exchange->pool, request->compare[i]->key, no_end)))
            return false;
    }
    for (enum txn_branch which = TXN_THEN; which <= TXN_ELSE; which++) {
        struct branch branch = branch_of(request, which);
        for (size_t i = 0; i < branch.count; i++) {
            const Etcd__RequestOp *op = branch.ops[i];
            bool is_allowed = is_nested(op)
                                  ? authorize(call, op->request_txn)
                                  : call_authorize(call, is_get(op) ? RIGHT_READ : RIGHT_WRITE,
                                                   range_of(call, op));
            if (!is_allowed) return false;
        }
    }
    return true;
}

/* ---- the command ---- */

/* Converts a comparison. An operand whose kind differs from the target counts as 0 or as empty. */
static struct txn_condition condition_of(const Etcd__Compare *compare)
{
    static const struct {
        enum txn_condition_type type;
        Etcd__Compare__OperandCase operand;
    } targets[] = {
        [ETCD__COMPARE__TARGET__VERSION] = {TXN_IF_VERSION, ETCD__COMPARE__OPERAND_VERSION},
        [ETCD__COMPARE__TARGET__CREATE] = {TXN_IF_CREATE_REVISION,
                                           ETCD__COMPARE__OPERAND_CREATE_REVISION},
        [ETCD__COMPARE__TARGET__MOD] = {TXN_IF_REVISION, ETCD__COMPARE__OPERAND_MOD_REVISION},
        [ETCD__COMPARE__TARGET__VALUE] = {TXN_IF_VALUE, ETCD__COMPARE__OPERAND_VALUE},
        [ETCD__COMPARE__TARGET__LEASE] = {TXN_IF_LEASE, ETCD__COMPARE__OPERAND_LEASE},
    };
    _Static_assert((int)ETCD__COMPARE__RESULT__NOT_EQUAL == (int)TXN_NOT_EQUAL, "the same numbers");
    struct txn_condition condition = {
        .type = targets[compare->target].type,
        .comparison = (enum txn_comparison)compare->result,
        .key = bytes_of_field(compare->key),
    };
    if (compare->operand_case != targets[compare->target].operand) return condition;
    if (condition.type == TXN_IF_VALUE) {
        condition.value = bytes_of_field(compare->value);
    } else {
        /* All numbers share this member of the union. */
        condition.number = (uint64_t)compare->version;
    }
    return condition;
}

/* Replaces a condition on a key that is too long to be stored. Such a key is always absent, so the
 * replacement is a condition with the same, constant result. */
static struct txn_condition without_long_key(struct txn_condition condition)
{
    if (condition.key.count <= KEY_BYTES_MAX) return condition;
    int64_t right = (int64_t)condition.number;
    bool holds = condition.type != TXN_IF_VALUE &&
                 txn_comparison_holds(condition.comparison, (0 > right) - (0 < right));
    return (struct txn_condition){
        .type = TXN_IF_VERSION,
        .comparison = holds ? TXN_GREATER : TXN_LESS,
        .number = (uint64_t)-1,
        .key = bytes_make(condition.key.data, KEY_BYTES_MAX),
    };
}

static struct txn_op write_of(const struct etcd_call *call, const Etcd__RequestOp *op)
{
    if (op->is_case == ETCD__REQUEST_OP__IS_REQUEST_DELETE_RANGE) {
        struct key_range range = range_of(call, op);
        return (struct txn_op){
            .type = COMMAND_DELETE_RANGE, .key = range.start, .value = range.end};
    }
    const Etcd__PutRequest *put = op->request_put;
    return (struct txn_op){
        .type = COMMAND_PUT,
        .keeps_value = put->ignore_value,
        .keeps_expiry = put->ignore_lease,
        .lease = (uint64_t)put->lease,
        .key = bytes_of_field(put->key),
        .value = bytes_of_field(put->value),
    };
}

/* Encodes the request without its gets. *is_timed is set if a put has a lease. */
static enum etcd_status encode(const struct etcd_call *call, const Etcd__TxnRequest *request,
                               bool *is_timed, struct buf **out_encoded)
{
    struct txn txn;
    struct buf *nested[TXN_BRANCHES_COUNT] = {NULL, NULL};
    enum etcd_status status = ETCD_OK;
    txn.conditions_count = (uint32_t)request->n_compare;
    for (size_t i = 0; i < request->n_compare; i++) {
        txn.conditions[i] = without_long_key(condition_of(request->compare[i]));
    }
    for (enum txn_branch which = TXN_THEN; which <= TXN_ELSE && status == ETCD_OK; which++) {
        struct branch branch = branch_of(request, which);
        struct txn_op *ops = txn.ops[which];
        uint32_t count = 0;
        for (size_t i = 0; i < branch.count; i++) {
            if (is_nested(branch.ops[i])) {
                status = encode(call, branch.ops[i]->request_txn, is_timed, &nested[which]);
                if (status != ETCD_OK) break;
                ops[count++] =
                    (struct txn_op){.type = COMMAND_TXN, .value = buf_bytes(nested[which])};
            } else if (!is_get(branch.ops[i])) {
                ops[count] = write_of(call, branch.ops[i]);
                *is_timed |= ops[count++].lease != 0;
            }
        }
        txn.ops_count[which] = count;
        if (txn_find_second_write(ops, count) < count) status = ETCD_DUPLICATE_KEY;
    }
    *out_encoded = status == ETCD_OK ? txn_encode(&txn) : NULL;
    buf_release(nested[TXN_THEN]);
    buf_release(nested[TXN_ELSE]);
    return status == ETCD_OK && *out_encoded == NULL ? ETCD_TOO_LARGE : status;
}

/* ---- the response ---- */

/* Returns the number of events of the operation with this result. */
static uint32_t events_of(const struct txn_result *result)
{
    if (result->status == KV_TXN) return 0;
    return result->status == KV_DELETED ? (uint32_t)result->number : 1;
}

/* Builds a response from the results of the command. */
struct builder {
    struct etcd_call *call;
    struct transaction *transaction;
    struct reader results;
    uint32_t events_count; /* events of the operations so far */
    bool is_malformed;     /* true if the results do not match the request */
};

static struct txn_result take_result(struct builder *builder)
{
    struct txn_result result = {.status = KV_TXN};
    builder->is_malformed |= txn_result_decode(&builder->results, &result) != TL_OK;
    builder->events_count += events_of(&result);
    return result;
}

static Etcd__Header *inner_header(struct builder *builder)
{
    return builder->events_count > 0 ? &builder->transaction->after : &builder->transaction->before;
}

static void build_get(struct builder *builder, const Etcd__RequestOp *op, Etcd__ResponseOp *out_op)
{
    struct etcd_call *call = builder->call;
    out_op->is_case = ETCD__RESPONSE_OP__IS_RESPONSE_RANGE;
    out_op->response_range = call_new(call, &etcd__range_response__descriptor);
    out_op->response_range->header = inner_header(builder);
    reads_add(call, (struct read){.request = op->request_range,
                                  .range = range_of(call, op),
                                  .events_count = builder->events_count,
                                  .response = &out_op->response_range->base,
                                  .field = FIELD_KVS});
}

static void build_write(struct builder *builder, const Etcd__RequestOp *op,
                        Etcd__ResponseOp *out_op)
{
    struct etcd_call *call = builder->call;
    uint32_t events_before = builder->events_count;
    struct txn_result result = take_result(builder);
    if (op->is_case == ETCD__REQUEST_OP__IS_REQUEST_PUT) {
        out_op->is_case = ETCD__RESPONSE_OP__IS_RESPONSE_PUT;
        out_op->response_put = call_new(call, &etcd__put_response__descriptor);
        out_op->response_put->header = inner_header(builder);
        if (!op->request_put->prev_kv || result.status != KV_REPLACED) return;
        reads_add_previous(call, range_of(call, op), events_before, &out_op->response_put->base);
        return;
    }
    out_op->is_case = ETCD__RESPONSE_OP__IS_RESPONSE_DELETE_RANGE;
    out_op->response_delete_range = call_new(call, &etcd__delete_response__descriptor);
    out_op->response_delete_range->header = inner_header(builder);
    out_op->response_delete_range->deleted = result.number;
    if (!op->request_delete_range->prev_kv || result.number == 0) return;
    reads_add_previous(call, range_of(call, op), events_before,
                       &out_op->response_delete_range->base);
}

static Etcd__TxnResponse *build(struct builder *builder, const Etcd__TxnRequest *request,
                                bool has_succeeded)
{
    struct etcd_call *call = builder->call;
    struct branch branch = branch_of(request, has_succeeded ? TXN_THEN : TXN_ELSE);
    Etcd__TxnResponse *response = call_new(call, &etcd__txn_response__descriptor);
    response->succeeded = has_succeeded;
    response->n_responses = branch.count;
    response->responses =
        exchange_alloc(call->exchange, branch.count * sizeof response->responses[0]);
    reads_begin(call, (uint32_t)branch.count);
    for (size_t i = 0; i < branch.count; i++) {
        const Etcd__RequestOp *op = branch.ops[i];
        Etcd__ResponseOp *built = response->responses[i] =
            call_new(call, &etcd__response_op__descriptor);
        if (is_nested(op)) {
            built->is_case = ETCD__RESPONSE_OP__IS_RESPONSE_TXN;
            built->response_txn =
                build(builder, op->request_txn, take_result(builder).number == TXN_THEN);
            built->response_txn->header = call_new(call, &etcd__header__descriptor);
        } else if (is_get(op)) {
            build_get(builder, op, built);
        } else {
            build_write(builder, op, built);
        }
    }
    return response;
}

/* Responds after the transaction's reads. `revision` is the revision before the transaction. */
static void on_read(struct etcd_call *call, uint64_t revision)
{
    struct transaction *transaction = call->state;
    Etcd__TxnResponse *response = transaction->response;
    transaction->before.revision = (int64_t)revision;
    response->header = call_header(call, TL_MAX(revision, (uint64_t)transaction->after.revision));
    if (transaction->is_put) {
        response->responses[0]->response_put->header = response->header;
        call_respond(call, response->responses[0]->response_put);
    } else {
        call_respond(call, response);
    }
}

static void on_written(struct etcd_call *call, const struct kv_result *result)
{
    struct transaction *transaction = call->state;
    if (result->status != KV_TXN) {
        call_fail(call,
                  result->status == KV_CONDITION_FAILED ? ETCD_KEY_NOT_FOUND : ETCD_TXN_EFFECT);
        return;
    }
    struct builder builder = {
        .call = call, .transaction = transaction, .results = reader_make(result->results)};
    bool has_succeeded = (result->flags & KV_RESULT_ELSE) == 0;
    transaction->response = build(&builder, transaction->request, has_succeeded);
    transaction->after.revision = (int64_t)result->group_revision;
    if (builder.is_malformed || (transaction->is_put && !has_succeeded)) {
        call_fail(call, ETCD_UNKNOWN);
        return;
    }
    call->has_written = builder.events_count > 0;
    reads_run_after(call, result, result->group_revision - (builder.events_count > 0 ? 1 : 0),
                    on_read);
}

/* ---- the steps ---- */

static void start_write(struct etcd_call *call)
{
    const struct transaction *transaction = call->state;
    struct command command = {.type = COMMAND_TXN, .is_extended = true};
    struct buf *encoded;
    enum etcd_status status = encode(call, transaction->request, &command.is_timed, &encoded);
    if (status != ETCD_OK) {
        call_fail(call, status);
        return;
    }
    command.value = buf_bytes(encoded);
    call_write(call, &command, on_written);
    buf_release(encoded);
}

/* Checks the revisions that gets name, and starts the write. The gets of all branches are checked,
 * because it is not known yet which branch will be executed. */
static void on_revision(struct etcd_call *call, uint64_t revision)
{
    const struct survey *survey = &((const struct transaction *)call->state)->survey;
    enum etcd_status status = reads_check_revision(call, survey->revision_max, revision);
    if (status == ETCD_OK) status = reads_check_revision(call, survey->revision_min, revision);
    if (status == ETCD_OK) {
        start_write(call);
    } else {
        call_fail(call, status);
    }
}

static struct transaction *create_transaction(struct etcd_call *call,
                                              const Etcd__TxnRequest *request)
{
    struct transaction *transaction = exchange_alloc(call->exchange, sizeof *transaction);
    *transaction = (struct transaction){
        .request = request, .before = ETCD__HEADER__INIT, .after = ETCD__HEADER__INIT};
    call->state = transaction;
    return transaction;
}

static bool is_plain_read(const struct transaction *transaction, bool *out_is_serializable)
{
    const Etcd__TxnRequest *request = transaction->request;
    *out_is_serializable = request->n_success > 0;
    for (size_t i = 0; i < request->n_success; i++) {
        if (!is_get(request->success[i])) return false;
        *out_is_serializable &= request->success[i]->request_range->serializable != 0;
    }
    return request->n_compare == 0 && !transaction->survey.has_writes;
}

void serve_txn(struct etcd_call *call)
{
    static const struct txn no_keys;
    struct transaction *transaction = create_transaction(call, call->request);
    enum etcd_status status = check_txn(call->request, 1, TXN_LIST_MAX, &transaction->survey);
    if (status != ETCD_OK) {
        call_fail(call, status);
        return;
    }
    if (!exchange_authorize_txn(call->exchange, &no_keys) || !authorize(call, call->request))
        return;
    bool is_serializable;
    if (is_plain_read(transaction, &is_serializable)) {
        struct builder builder = {.call = call, .transaction = transaction};
        transaction->response = build(&builder, call->request, true);
        reads_run(call, is_serializable, on_read);
    } else if (transaction->survey.has_writes && transaction->survey.revision_max > 0) {
        reads_begin(call, 0);
        reads_run(call, false, on_revision);
    } else {
        reads_admit_write(call, transaction->survey.has_reads, start_write);
    }
}

void txn_put(struct etcd_call *call)
{
    Etcd__TxnRequest *request = call_new(call, &etcd__txn_request__descriptor);
    request->n_success = 1;
    request->success = exchange_alloc(call->exchange, sizeof request->success[0]);
    request->success[0] = call_new(call, &etcd__request_op__descriptor);
    request->success[0]->is_case = ETCD__REQUEST_OP__IS_REQUEST_PUT;
    request->success[0]->request_put = call->request;
    create_transaction(call, request)->is_put = true;
    start_write(call);
}
