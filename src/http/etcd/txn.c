/* txn.c - etcd's Txn call.
 *
 *   check -> authorize -> check the revisions of gets -> write -> read the gets and previous rows
 *
 * The command contains the comparisons and the writes. Its result names the branches taken and
 * counts the events of each write, so that each get can be read as of its place in the transaction.
 *
 * A transaction without writes has no command: its comparisons and gets are reads at one revision.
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

static struct key_range compared_range_of(const struct etcd_call *call,
                                          const Etcd__Compare *compare)
{
    return key_range_make(call->exchange->pool, compare->key, compare->range_end);
}

static bool is_nested(const Etcd__RequestOp *op)
{
    return op->is_case == ETCD__REQUEST_OP__IS_REQUEST_TXN;
}

static bool is_get(const Etcd__RequestOp *op)
{
    return op->is_case == ETCD__REQUEST_OP__IS_REQUEST_RANGE;
}

static bool wants_previous(const Etcd__RequestOp *op)
{
    if (op->is_case == ETCD__REQUEST_OP__IS_REQUEST_PUT) return op->request_put->prev_kv;
    return op->is_case == ETCD__REQUEST_OP__IS_REQUEST_DELETE_RANGE &&
           op->request_delete_range->prev_kv;
}

/* ---- checking ---- */

/* A summary of the operations in all branches, including nested ones. */
struct survey {
    bool has_writes;
    bool has_reads; /* true if the response may have rows */
    bool has_comparisons;
    uint32_t items_count; /* the number of comparisons and operations */
    uint32_t gets_count;
    uint32_t serializable_count; /* the number of serializable gets */
    int64_t revision_min;        /* the lowest revision that a get names; 0 if none does */
    int64_t revision_max;
};

/* The outcome of the comparisons of one level of a transaction without writes. */
struct decision {
    const Etcd__TxnRequest *request;
    bool holds;
    struct decision *next; /* the next level in the order of the request */
};

/* The state of a Txn call. */
struct transaction {
    const Etcd__TxnRequest *request;
    struct survey survey;
    struct decision *decisions; /* NULL if the transaction has writes */
    Etcd__TxnResponse *response;
    Etcd__Header before; /* the header for operations that precede the first event */
    Etcd__Header after;
    bool is_put; /* true if the client has sent a Put, and gets only that operation's response */
};

static enum etcd_status check_comparison(const Etcd__Compare *compare)
{
    if (compare->key.len == 0) return ETCD_NO_KEY;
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

    survey->gets_count++;
    survey->serializable_count += op->request_range->serializable != 0;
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
    survey->has_comparisons |= request->n_compare > 0;
    survey->items_count += (uint32_t)(request->n_compare + request->n_success + request->n_failure);

    for (size_t i = 0; i < request->n_compare && status == ETCD_OK; i++) {
        status = check_comparison(request->compare[i]);
    }

    for (enum txn_branch which = TXN_THEN; which <= TXN_ELSE; which++) {
        struct branch branch = branch_of(request, which);
        for (size_t i = 0; i < branch.count && status == ETCD_OK; i++) {
            const Etcd__RequestOp *op = branch.ops[i];
            if (!is_nested(op)) {
                status = check_op(op, survey);
            } else if (depth == TXN_DEPTH_MAX) {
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
        if (!call_authorize(call, RIGHT_READ, compared_range_of(call, request->compare[i])))
            return false;
    }
    for (enum txn_branch which = TXN_THEN; which <= TXN_ELSE; which++) {
        struct branch branch = branch_of(request, which);
        for (size_t i = 0; i < branch.count; i++) {
            const Etcd__RequestOp *op = branch.ops[i];
            if (wants_previous(op)) call_note_read(call, range_of(call, op));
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
static struct txn_condition condition_of(const struct etcd_call *call, const Etcd__Compare *compare)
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
    static_assert((int)ETCD__COMPARE__RESULT__NOT_EQUAL == (int)TXN_NOT_EQUAL, "the same numbers");

    struct txn_condition condition = {
        .type = targets[compare->target].type,
        .comparison = (enum txn_comparison)compare->result,
        .key = bytes_of_field(compare->key),
    };
    if (compare->range_end.len > 0) {
        struct key_range range = compared_range_of(call, compare);
        condition.is_range = true;
        condition.key = range.start;
        condition.end = range.end;
    }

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
    bool holds = txn_condition_holds(&condition, NULL, bytes_make(NULL, 0));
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
        const struct key_range range = range_of(call, op);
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

/* Converts the request without its gets. The caller destroys the result. */
static struct txn *txn_of(const struct etcd_call *call, const Etcd__TxnRequest *request)
{
    struct txn *txn = txn_create(request->n_compare, request->n_success, request->n_failure);
    for (size_t i = 0; i < request->n_compare; i++) {
        txn->conditions[txn->conditions_count++] =
            without_long_key(condition_of(call, request->compare[i]));
    }

    for (enum txn_branch which = TXN_THEN; which <= TXN_ELSE; which++) {
        struct branch branch = branch_of(request, which);
        for (size_t i = 0; i < branch.count; i++) {
            const Etcd__RequestOp *op = branch.ops[i];
            if (is_get(op)) continue;
            txn->ops[which][txn->ops_count[which]++] =
                is_nested(op)
                    ? (struct txn_op){.type = COMMAND_TXN, .nested = txn_of(call, op->request_txn)}
                    : write_of(call, op);
        }
    }
    return txn;
}

static enum etcd_status encode(const struct txn *txn, struct buf **out_encoded)
{
    enum txn_validity validity = txn_check(txn);
    if (validity == TXN_TOO_MANY_ITEMS) return ETCD_TOO_MANY_OPS;
    if (validity == TXN_WRITES_KEY_TWICE) return ETCD_DUPLICATE_KEY;
    *out_encoded = txn_encode(txn);
    return *out_encoded != NULL ? ETCD_OK : ETCD_TOO_LARGE;
}

/* ---- the response ---- */

/* Returns the number of events of the operation with this result. */
static uint32_t events_of(const struct txn_result *result)
{
    if (result->status == KV_TXN || result->status == KV_NOT_FOUND) return 0;
    return result->status == KV_DELETED ? (uint32_t)result->deleted_count : 1;
}

/* Builds a response from the results of the command, or from the decisions. */
struct builder {
    struct etcd_call *call;
    struct transaction *transaction;
    struct reader results;
    const struct decision *decision; /* the last decision taken; NULL if there are results */
    uint32_t events_count;           /* events of the operations so far */
    bool is_malformed;               /* true if the results do not match the request */
};

static struct txn_result next_result(struct builder *builder)
{
    struct txn_result result = {.status = KV_TXN};
    builder->is_malformed |= txn_result_decode(&builder->results, &result) != TL_OK;
    builder->events_count += events_of(&result);
    return result;
}

/* Returns whether the comparisons of the next nested transaction that is executed hold. */
static bool next_outcome(struct builder *builder, const Etcd__TxnRequest *nested)
{
    if (builder->decision == NULL) return next_result(builder).branch == TXN_THEN;
    while (builder->decision->request != nested) builder->decision = builder->decision->next;
    return builder->decision->holds;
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
    struct txn_result result = next_result(builder);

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
    out_op->response_delete_range->deleted = (int64_t)result.deleted_count;
    if (!op->request_delete_range->prev_kv || result.deleted_count == 0) return;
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

    for (size_t i = 0; i < branch.count; i++) {
        const Etcd__RequestOp *op = branch.ops[i];
        Etcd__ResponseOp *built = response->responses[i] =
            call_new(call, &etcd__response_op__descriptor);
        if (is_nested(op)) {
            built->is_case = ETCD__RESPONSE_OP__IS_RESPONSE_TXN;
            built->response_txn =
                build(builder, op->request_txn, next_outcome(builder, op->request_txn));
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

static enum etcd_status failure_of(const struct kv_result *result)
{
    if (result->status == KV_CONDITION_FAILED) return ETCD_KEY_NOT_FOUND;
    return result->failed_position == TXN_FAILED_IN_CONDITIONS ? ETCD_COMPARED_LARGE
                                                               : ETCD_TXN_EFFECT;
}

static void on_written(struct etcd_call *call, const struct kv_result *result)
{
    struct transaction *transaction = call->state;
    if (result->status != KV_TXN) {
        call_fail(call, failure_of(result));
        return;
    }

    reads_begin(call, transaction->survey.items_count);
    struct builder builder = {
        .call = call, .transaction = transaction, .results = reader_make(result->results)};
    bool has_succeeded = (result->flags & KV_RESULT_ELSE) == 0;
    transaction->response = build(&builder, transaction->request, has_succeeded);
    transaction->after.revision = (int64_t)result->group_revision;
    if (builder.is_malformed || (transaction->is_put && !has_succeeded)) {
        call_fail(call, ETCD_UNKNOWN);
        return;
    }

    /* Only a transaction with events has created a revision. Its reads then start from the previous
     * revision. */
    call->has_written = builder.events_count > 0;
    reads_run_after(call, result, result->group_revision - (builder.events_count > 0 ? 1 : 0),
                    on_read);
}

/* ---- a transaction without writes ---- */

static void on_compared(struct etcd_call *call)
{
    struct transaction *transaction = call->state;
    struct builder builder = {
        .call = call, .transaction = transaction, .decision = transaction->decisions};
    transaction->response = build(&builder, transaction->request, transaction->decisions->holds);
}

/* Adds the comparisons of all levels to the reads, and stores a decision for each level at *link.
 * Returns the link after the last decision. */
static struct decision **add_comparisons(struct etcd_call *call, const Etcd__TxnRequest *request,
                                         struct decision **link)
{
    struct decision *decision = *link = exchange_alloc(call->exchange, sizeof *decision);
    *decision = (struct decision){.request = request, .holds = true};
    link = &decision->next;

    for (size_t i = 0; i < request->n_compare; i++) {
        struct txn_condition *condition = exchange_alloc(call->exchange, sizeof *condition);
        *condition = condition_of(call, request->compare[i]);
        reads_add_comparison(call, compared_range_of(call, request->compare[i]), condition,
                             &decision->holds, on_compared);
    }

    for (enum txn_branch which = TXN_THEN; which <= TXN_ELSE; which++) {
        struct branch branch = branch_of(request, which);
        for (size_t i = 0; i < branch.count; i++) {
            if (is_nested(branch.ops[i]))
                link = add_comparisons(call, branch.ops[i]->request_txn, link);
        }
    }
    return link;
}

/* A transaction without gets is linearizable, because its client has not asked for less. */
static void start_read(struct etcd_call *call)
{
    struct transaction *transaction = call->state;
    const struct survey *survey = &transaction->survey;
    reads_begin(call, survey->items_count);
    (void)add_comparisons(call, transaction->request, &transaction->decisions);
    if (!survey->has_comparisons) on_compared(call);
    reads_run(call, survey->gets_count > 0 && survey->serializable_count == survey->gets_count,
              on_read);
}

/* ---- the steps ---- */

static void start_write(struct etcd_call *call)
{
    const struct transaction *transaction = call->state;
    struct txn *txn = txn_of(call, transaction->request);
    const struct txn_traits traits = txn_traits(txn);
    struct buf *encoded = NULL;
    enum etcd_status status = encode(txn, &encoded);
    txn_destroy(txn);
    if (status != ETCD_OK) {
        call_fail(call, status);
        return;
    }

    struct command command = {.type = COMMAND_TXN,
                              .value = buf_bytes(encoded),
                              .is_timed = traits.is_timed,
                              .is_extended = true,
                              .is_compound = traits.is_compound};
    call_write(call, &command, on_written);
    buf_release(encoded);
}

/* Checks the revisions that gets name, and starts the write. The gets of all branches are checked,
 * because it is not known yet which branch will be executed. */
static void on_revision(struct etcd_call *call, uint64_t revision)
{
    const struct survey *survey = &((const struct transaction *)call->state)->survey;
    enum etcd_status status = reads_check_revision(call, survey->revision_max, revision, true);
    if (status == ETCD_OK)
        status = reads_check_revision(call, survey->revision_min, revision, true);
    if (status == ETCD_OK) {
        call->exchange->deadline_ns = 0; /* the write gets a timeout of its own */
        start_write(call);
    } else if (status != ETCD_COMPACTED || !reads_maybe_await_history(call, survey->revision_min)) {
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

void serve_txn(struct etcd_call *call)
{
    static const struct txn no_keys;
    struct transaction *transaction = create_transaction(call, call->request);
    uint32_t count_max = call->exchange->server->options.txn_ops_max;
    enum etcd_status status = check_txn(call->request, 1, count_max, &transaction->survey);
    if (status != ETCD_OK) {
        call_fail(call, status);
        return;
    }

    call->exchange->defers_audit = true;
    if (!authorize(call, call->request)) return;
    call->exchange->defers_audit = false;
    if (!exchange_authorize_txn(call->exchange, &no_keys)) return;

    if (!transaction->survey.has_writes) {
        start_read(call);
    } else if (transaction->survey.revision_max > 0) {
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
    struct transaction *transaction = create_transaction(call, request);
    transaction->is_put = true;
    transaction->survey.items_count = 1;
    start_write(call);
}
