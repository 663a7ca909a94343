/* exchange.c - one request: parses its key and options, starts its write or read, and ends it. */

#include "http_internal.h"

static void check(const struct exchange *exchange)
{
    TL_ASSERT(exchange->magic == EXCHANGE_MAGIC);
    TL_ASSERT(exchange->server->magic == HTTP_SERVER_MAGIC);
    if (exchange->waiting == EXCHANGE_WRITING) TL_ASSERT(exchange->on_written != NULL);
    if (exchange->waiting == EXCHANGE_READING) TL_ASSERT(exchange->on_view != NULL);
    if (exchange->waiting == EXCHANGE_FETCHING) TL_ASSERT(exchange->on_fetched != NULL);
    if (exchange->waiting == EXCHANGE_CHANGING) TL_ASSERT(exchange->on_changed != NULL);
    if (exchange->waiting == EXCHANGE_TRANSFERRING) TL_ASSERT(exchange->on_changed != NULL);
    if (exchange->waiting == EXCHANGE_LOG) TL_ASSERT(exchange->on_log != NULL);
    if (exchange->waiting == EXCHANGE_PAUSED) TL_ASSERT(exchange->on_resume != NULL);
    if (exchange->waiting == EXCHANGE_AWAITING_CLUSTER) TL_ASSERT(exchange->on_resume != NULL);
    /* After the answer the exchange waits only to send the rest of the body. */
    if (exchange->is_answered) {
        TL_ASSERT(exchange->waiting == EXCHANGE_IDLE || exchange->waiting == EXCHANGE_PAUSED);
    }
}

/* Reads of one or several groups, in the request's pool. */
struct fetching {
    uint32_t count;
    uint32_t left_count;         /* fetches without an answer */
    bool is_left[TABLETS_COUNT]; /* likewise */
    struct node_fetch all[];
};

static void cancel_fetches(struct exchange *exchange)
{
    struct fetching *fetching = exchange->fetching;
    for (uint32_t i = 0; i < fetching->count; i++) {
        if (!fetching->is_left[i]) continue;
        node_fetch_cancel(exchange->server->node, &fetching->all[i]);
        fetching->is_left[i] = false;
    }
    fetching->left_count = 0;
}

static void stop_waiting(struct exchange *exchange)
{
    struct node *node = exchange->server->node;
    switch (exchange->waiting) {
    case EXCHANGE_IDLE:
        return;
    case EXCHANGE_WRITING:
        node_write_cancel(node, &exchange->write);
        return;
    case EXCHANGE_READING:
        node_read_cancel(node, &exchange->read);
        return;
    case EXCHANGE_FETCHING:
        cancel_fetches(exchange);
        return;
    case EXCHANGE_CHANGING:
        node_change_cancel(node, exchange->change);
        return;
    case EXCHANGE_TRANSFERRING:
        node_leader_transfer_cancel(node, exchange->transfer);
        return;
    case EXCHANGE_LOG:
        node_log_query_cancel(node, exchange->log);
        return;
    case EXCHANGE_AWAITING_CLUSTER:
    case EXCHANGE_PAUSED:
        h2o_linklist_unlink(&exchange->paused);
        return;
    }
}

/* Called when the request ends; its answer is not needed any more. */
static void exchange_dispose(void *memory)
{
    struct exchange *exchange = TL_CAST(exchange, memory, EXCHANGE_MAGIC);
    check(exchange);
    struct http_server *server = exchange->server;
    if (exchange->waiting != EXCHANGE_IDLE) {
        stop_waiting(exchange);
        server->exchanges_waiting_count--;
        server->counters.abandoned_count++;
    }
    buf_release(TL_TAKE(&exchange->kept));
    exchange->connection->exchange = NULL;
    exchange->magic = 0;
}

struct exchange *exchange_create(struct http_server *server, h2o_req_t *req)
{
    struct exchange *exchange =
        h2o_mem_alloc_shared(&req->pool, sizeof *exchange, exchange_dispose);
    memset(exchange, 0, sizeof *exchange);
    exchange->magic = EXCHANGE_MAGIC;
    exchange->server = server;
    exchange->req = req;
    exchange->connection = http_connection_of_request(req);
    exchange->connection->exchange = exchange;
    exchange->group = http_is_sharded(server) ? GROUP_NONE : NODE_DATA_GROUP;
    check(exchange);
    return exchange;
}

const struct failure *exchange_wrong_param(struct exchange *exchange, struct bytes name)
{
    if (name.count == 0) return failure_of_refusal(REFUSAL_QUERY);
    struct text message = text_make(&exchange->req->pool, TEXT_NAME_BYTES_MAX + 64);
    text_add_string(&message, "the query parameter ");
    text_add_name(&message, name);
    text_add_string(&message, " is unknown, repeated or malformed");
    text_add(&message, bytes_make("", 1));
    struct failure *failure = h2o_mem_alloc_pool(&exchange->req->pool, sizeof *failure);
    *failure = *failure_of_refusal(REFUSAL_QUERY);
    failure->message = message.data;
    return failure;
}

const struct failure *exchange_parse_query(struct exchange *exchange, struct query_param *params,
                                           size_t params_count)
{
    if (exchange->query.count == 0) return NULL;
    uint8_t *scratch = h2o_mem_alloc_pool(&exchange->req->pool, exchange->query.count);
    struct bytes wrong;
    if (query_parse(exchange->query, scratch, params, params_count, &wrong)) return NULL;
    return exchange_wrong_param(exchange, wrong);
}

bool exchange_take_query(struct exchange *exchange, struct query_param *params, size_t params_count)
{
    const struct failure *failure = exchange_parse_query(exchange, params, params_count);
    if (failure != NULL) respond_failure(exchange, failure);
    return failure == NULL;
}

bool exchange_take_flags(struct exchange *exchange, const char *const *names, bool *out_flags,
                         size_t count)
{
    struct query_param params[FLAGS_MAX];
    TL_ASSERT(count <= FLAGS_MAX);
    for (size_t i = 0; i < count; i++) params[i] = (struct query_param){.name = names[i]};
    if (!exchange_take_query(exchange, params, count)) return false;
    for (size_t i = 0; i < count; i++) {
        out_flags[i] = params[i].is_present && text_is(params[i].value, "1");
        if (!params[i].is_present || out_flags[i] || text_is(params[i].value, "0")) continue;
        respond_failure(exchange, exchange_wrong_param(exchange, bytes_of(names[i])));
        return false;
    }
    return true;
}

bool exchange_take_dry_run(struct exchange *exchange, bool *out_is_dry_run)
{
    static const char *const name = "dry_run";
    return exchange_take_flags(exchange, &name, out_is_dry_run, 1);
}

bool exchange_take_get(struct exchange *exchange, struct query_param *params, size_t params_count)
{
    if (exchange->method != METHOD_GET && exchange->method != METHOD_HEAD) {
        respond_method(exchange, "GET, HEAD");
        return false;
    }
    return exchange_take_query(exchange, params, params_count);
}

const struct failure *exchange_take_key(struct exchange *exchange, const char *prefix)
{
    size_t prefix_bytes = strlen(prefix);
    TL_ASSERT(exchange->path.count >= prefix_bytes);
    struct bytes raw =
        bytes_make(exchange->path.data + prefix_bytes, exchange->path.count - prefix_bytes);
    if (raw.count == 0) return failure_of_refusal(REFUSAL_KEY_EMPTY);
    uint8_t *key = h2o_mem_alloc_pool(&exchange->req->pool, raw.count);
    size_t key_bytes;
    if (!percent_decode(raw, key, &key_bytes)) return failure_of_refusal(REFUSAL_ESCAPE);
    if (key_bytes > KEY_BYTES_MAX) return failure_of_refusal(REFUSAL_KEY_LONG);
    exchange->key = bytes_make(key, key_bytes);
    return NULL;
}

static struct bytes bytes_of_iovec(h2o_iovec_t iovec)
{
    return bytes_make(iovec.base, iovec.len);
}

static const struct failure *take_consistency(struct request_options *options, struct bytes value)
{
    if (options->has_consistency || !parse_consistency(value, &options->consistency)) {
        return failure_of_refusal(REFUSAL_CONSISTENCY);
    }
    options->has_consistency = true;
    return NULL;
}

static const struct failure *take_if_match(struct request_options *options, struct bytes value)
{
    if (options->condition != CONDITION_NONE) return failure_of_refusal(REFUSAL_CONDITION);
    if (text_is(value, "*")) {
        options->condition = CONDITION_EXISTS;
        return NULL;
    }
    if (!parse_etag(value, &options->condition_revision)) {
        return failure_of_refusal(REFUSAL_CONDITION);
    }
    options->condition = CONDITION_REVISION;
    return NULL;
}

static const struct failure *take_if_none_match(struct request_options *options, struct bytes value)
{
    if (options->condition != CONDITION_NONE || !text_is(value, "*")) {
        return failure_of_refusal(REFUSAL_CONDITION);
    }
    options->condition = CONDITION_ABSENT;
    return NULL;
}

static const struct failure *take_idempotency_key(struct request_options *options,
                                                  struct bytes value)
{
    if (options->has_idempotency_key || value.count == 0 ||
        value.count > IDEMPOTENCY_KEY_BYTES_MAX) {
        return failure_of_refusal(REFUSAL_IDEMPOTENCY_KEY);
    }
    options->has_idempotency_key = true;
    options->idempotency_key = hash_bytes(value);
    return NULL;
}

/* The node checks whether the token is ahead of the cluster's time. */
static const struct failure *take_token(struct request_options *options, struct bytes value)
{
    if (options->has_token || !parse_u64(value, &options->token_us)) {
        return failure_of_refusal(REFUSAL_TOKEN);
    }
    options->has_token = true;
    return NULL;
}

static const struct failure *take_content_type(struct request_options *options, struct bytes value)
{
    if (options->has_content_type || value.count > CONTENT_TYPE_BYTES_MAX ||
        !media_type_is_valid(value)) {
        return failure_of_refusal(REFUSAL_CONTENT_TYPE);
    }
    options->has_content_type = true;
    options->content_type = value;
    return NULL;
}

static const struct failure *take_header(struct exchange *exchange, const h2o_header_t *header)
{
    struct request_options *options = &exchange->options;
    struct bytes value = text_trim(bytes_of_iovec(header->value));
    if (h2o_iovec_is_token(header->name)) {
        bool is_type = header->name == &H2O_TOKEN_CONTENT_TYPE->buf;
        bool is_encoding = header->name == &H2O_TOKEN_CONTENT_ENCODING->buf;
        if ((is_type || is_encoding) && exchange->ignores_content_headers) return NULL;
        if (is_type) return take_content_type(options, value);
        if (is_encoding && !text_is_nocase(value, "identity")) {
            return failure_of_refusal(REFUSAL_CONTENT_ENCODING);
        }
        /* Conditions are ignored for reads, so a cache that revalidates gets the complete answer.
         */
        if (exchange->method == METHOD_GET || exchange->method == METHOD_HEAD) return NULL;
        if (header->name == &H2O_TOKEN_IF_MATCH->buf) return take_if_match(options, value);
        if (header->name == &H2O_TOKEN_IF_NONE_MATCH->buf)
            return take_if_none_match(options, value);
        return NULL;
    }
    struct bytes name = bytes_of_iovec(*header->name);
    if (text_is(name, "trilith-consistency")) return take_consistency(options, value);
    if (text_is(name, "trilith-token")) return take_token(options, value);
    if (text_is(name, "idempotency-key")) return take_idempotency_key(options, value);
    return NULL;
}

const struct failure *exchange_take_options(struct exchange *exchange,
                                            const struct query_param *consistency)
{
    const struct failure *failure = NULL;
    if (consistency != NULL && consistency->is_present) {
        failure = take_consistency(&exchange->options, consistency->value);
    }
    const h2o_headers_t *headers = &exchange->req->headers;
    for (size_t i = 0; i < headers->size && failure == NULL; i++) {
        failure = take_header(exchange, &headers->entries[i]);
    }
    return failure;
}

struct bytes exchange_body(const struct exchange *exchange)
{
    return bytes_of_iovec(exchange->req->entity);
}

bool exchange_reserve_decoded(struct exchange *exchange, size_t bytes)
{
    if (!http_make_room(exchange->server, bytes)) return false;
    exchange->decoded_bytes += bytes;
    http_connection_count(exchange->connection);
    return true;
}

/* The first operation starts the request's timeout, and later operations share the deadline. */
static uint64_t deadline_of(struct exchange *exchange)
{
    if (exchange->deadline_ns == 0) {
        exchange->deadline_ns = http_now_ns() + exchange->server->options.request_timeout_ns;
    }
    return exchange->deadline_ns;
}

static void wait_begin(struct exchange *exchange, enum exchange_waiting waiting)
{
    TL_ASSERT(exchange->waiting == EXCHANGE_IDLE);
    exchange->waiting = waiting;
    exchange->server->exchanges_waiting_count++;
    pump_wake(exchange->server->pump);
    check(exchange);
}

static void wait_end(struct exchange *exchange)
{
    check(exchange);
    TL_ASSERT(exchange->waiting != EXCHANGE_IDLE);
    exchange->waiting = EXCHANGE_IDLE;
    exchange->server->exchanges_waiting_count--;
}

static void on_write_done(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct exchange *exchange = TL_CAST(exchange, write->context, EXCHANGE_MAGIC);
    wait_end(exchange);
    exchange->is_tentative = err == TL_OK && write->is_tentative;
    if (err == TL_OK && !write->is_tentative) { /* which has no place in the log yet */
        exchange->has_position = true;
        exchange->revision = result->group_revision;
        exchange->token_us = result->time_us;
    }
    if (err == TL_OK && result->status == KV_NO_ROOM) {
        exchange->retry_after_s = node_log_time_seconds((uint64_t)TL_MAX(result->number, 0));
    }
    respond_write_headers(exchange, result);
    exchange->on_written(exchange, err, result);
}

static void take_group_of_key(struct exchange *exchange)
{
    exchange->group = node_group_of_key(exchange->server->node, exchange->key);
}

/* Each tablet has its own log time, so a token of one tablet has no meaning for another. In a
 * sharded cluster no request waits for a token, and causal reads are linearizable instead. */
static void maybe_forget_token(struct exchange *exchange)
{
    struct request_options *options = &exchange->options;
    if (!http_is_sharded(exchange->server)) return;
    options->token_us = 0;
    if (options->consistency == NODE_CAUSAL) options->consistency = NODE_LINEARIZABLE;
}

/* What is kept is sent with a condition and an Idempotency-Key of the node's own. */
static bool may_be_tentative(const struct exchange *exchange)
{
    const struct request_options *options = &exchange->options;
    return exchange->is_causal && options->condition == CONDITION_NONE &&
           !options->has_idempotency_key;
}

void exchange_write(struct exchange *exchange, struct command *command,
                    exchange_on_written on_written)
{
    const struct request_options *options = &exchange->options;
    struct http_server *server = exchange->server;
    if (command->type != COMMAND_TXN) take_group_of_key(exchange);
    maybe_forget_token(exchange);
    command->condition = options->condition;
    command->condition_revision = options->condition_revision;
    command->has_idempotency_key = options->has_idempotency_key;
    command->idempotency_key = options->idempotency_key;
    command->origin = node_self(server->node);
    command->token_us = options->token_us;
    command->value_bytes_max = server->options.value_bytes_max;
    command->records_max = server->options.idempotency_records;
    command->key = exchange->key;

    exchange->on_written = on_written;
    exchange->write = (struct node_write){
        .group = exchange->group,
        .entry = command_encode(command),
        .deadline_ns = deadline_of(exchange),
        .token_us = options->token_us,
        .is_keyed = options->has_idempotency_key,
        .is_patient = exchange->is_patient,
        .may_be_tentative = may_be_tentative(exchange),
        .seen_us = exchange->seen_time_us,
        .on_done = on_write_done,
        .context = exchange,
    };
    enum tl_err err = node_write(server->node, &exchange->write);
    if (err != TL_OK) {
        buf_release(TL_TAKE(&exchange->write.entry));
        respond_write_headers(exchange, NULL);
        on_written(exchange, err, NULL);
        return;
    }
    wait_begin(exchange, EXCHANGE_WRITING);
}

/* Returns the tentative write that replaces the row (NULL: the key has none), or NULL. */
static const struct outbox_entry *find_kept(const struct exchange *exchange,
                                            const struct row_header *row)
{
    return node_tentative(exchange->server->node, exchange->is_causal, exchange->key, row);
}

/* Returns TL_ERR_NOT_FOUND if the write is a deletion. */
static enum tl_err show_kept(struct exchange *exchange, const struct outbox_entry *kept,
                             struct row_view *out_row)
{
    exchange->is_tentative = true;
    *out_row = (struct row_view){
        .header = {.time_us = kept->time_us, .value_bytes = (uint32_t)kept->command.value.count},
        .content_type = kept->command.content_type,
        .value = kept->command.value,
    };
    return kept->command.type == COMMAND_DELETE ? TL_ERR_NOT_FOUND : TL_OK;
}

/* Reads the key from the view and passes the row on while the view is pinned. */
static enum tl_err read_row(struct exchange *exchange, struct view_reader *reader,
                            struct row_view *out_row)
{
    uint8_t room[ENV_KEY_BYTES_MAX];
    struct tl_fault fault = {.reason = "a row does not decode", .group = exchange->group};
    struct bytes row;
    enum tl_err err =
        view_get(reader, env_key_make(ENV_KEY_ROW, exchange->key, room), &row, &fault);
    if (err == TL_OK) err = row_decode(row, true, &out_row->header);
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) http_storage_failed(&fault);
    const struct outbox_entry *kept = find_kept(exchange, err == TL_OK ? &out_row->header : NULL);
    if (kept != NULL) return show_kept(exchange, kept, out_row);
    if (err != TL_OK) return err;
    out_row->content_type = row_content_type(row, &out_row->header);
    out_row->value = row_value(row, &out_row->header);
    return TL_OK;
}

static void fetch_row(struct exchange *exchange);

static bool is_elsewhere(const struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    return http_is_sharded(server) && !node_serves(server->node, exchange->group);
}

/* Where room is short, a row's header says whether there is any for the value, before that is read:
 * a refusal must not cost as much as an answer. */
static bool has_room_for_any_row(const struct http_server *server)
{
    return server->held_bytes + VALUE_BYTES_MAX <= server->options.held_bytes_max;
}

static bool has_room_for_row(const struct exchange *exchange, struct view_reader *reader)
{
    struct http_server *server = exchange->server;
    if (has_room_for_any_row(server)) return true;
    uint8_t room[ENV_KEY_BYTES_MAX];
    struct row_header header;
    enum tl_err err =
        view_get_header(reader, env_key_make(ENV_KEY_ROW, exchange->key, room), &header, NULL);
    return err != TL_OK || http_make_room(server, header.value_bytes); /* read_row() says errors */
}

static void on_view_of_row(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    /* The replica has stopped serving meanwhile. It may also lack a tentative write that was sent
     * since then. */
    if ((err != TL_OK || exchange->is_causal) && is_elsewhere(exchange)) {
        fetch_row(exchange);
        return;
    }
    struct row_view row;
    if (err == TL_OK && !has_room_for_row(exchange, reader)) err = TL_ERR_FULL;
    if (err == TL_OK) err = read_row(exchange, reader, &row);
    if (err == TL_OK) exchange_use_turn(exchange, row.value.count); /* all of it was checked */
    exchange->on_row(exchange, err, err == TL_OK ? &row : NULL);
}

static void view_now(struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    if (!http_turn_has_room(server)) {
        exchange_pause_view(exchange);
        return;
    }
    bool is_valid = node_read_is_valid(server->node, &exchange->read);
    struct view_reader *reader = is_valid ? http_server_reader(server, exchange->group) : NULL;
    if (reader == NULL) {
        exchange->on_view(exchange, TL_ERR_STARTING, NULL);
        return;
    }
    raft_index applied;
    struct tl_fault fault;
    if (view_begin(reader, &applied, &fault) != TL_OK) http_storage_failed(&fault);
    exchange->has_position = true;
    exchange->revision = node_applied_revision(server->node, exchange->group);
    exchange->token_us = node_applied_time_us(server->node, exchange->group);
    exchange->applied = applied;
    exchange->on_view(exchange, TL_OK, reader);
    view_end(reader);
}

static void on_read_ready(struct node_read *read, enum tl_err err)
{
    struct exchange *exchange = TL_CAST(exchange, read->context, EXCHANGE_MAGIC);
    wait_end(exchange);
    if (err != TL_OK) {
        exchange->on_view(exchange, err, NULL);
        return;
    }
    exchange->is_without_quorum = read->is_tentative;
    view_now(exchange);
}

void exchange_view(struct exchange *exchange, exchange_on_view on_view)
{
    struct http_server *server = exchange->server;
    exchange->on_view = on_view;
    exchange->read = (struct node_read){
        .group = exchange->group,
        .consistency = exchange->options.consistency,
        .token_us = exchange->options.token_us,
        .is_patient = exchange->is_patient,
        .may_be_tentative = exchange->is_causal,
        .seen_us = exchange->seen_time_us,
        .deadline_ns = deadline_of(exchange),
        .on_ready = on_read_ready,
        .context = exchange,
    };
    bool is_ready = false;
    enum tl_err err = node_read(server->node, &exchange->read, &is_ready);
    if (err != TL_OK) {
        on_view(exchange, err, NULL);
        return;
    }
    if (is_ready) {
        view_now(exchange);
        return;
    }
    wait_begin(exchange, EXCHANGE_READING);
}

static void on_change_done(struct node_change *change, enum tl_err err)
{
    struct exchange *exchange = TL_CAST(exchange, change->context, EXCHANGE_MAGIC);
    wait_end(exchange);
    exchange->on_changed(exchange, err);
}

void exchange_change(struct exchange *exchange, struct node_change *change,
                     exchange_on_changed on_changed)
{
    struct http_server *server = exchange->server;
    exchange->change = change;
    exchange->on_changed = on_changed;
    change->deadline_ns = deadline_of(exchange);
    change->on_done = on_change_done;
    change->context = exchange;
    enum tl_err err = node_change(server->node, change);
    if (err != TL_OK) {
        on_changed(exchange, err);
        return;
    }
    wait_begin(exchange, EXCHANGE_CHANGING);
}

static void on_transfer_done(struct node_leader_transfer *transfer, enum tl_err err)
{
    struct exchange *exchange = TL_CAST(exchange, transfer->context, EXCHANGE_MAGIC);
    wait_end(exchange);
    exchange->on_changed(exchange, err);
}

void exchange_transfer(struct exchange *exchange, struct node_leader_transfer *transfer,
                       exchange_on_changed on_changed)
{
    struct http_server *server = exchange->server;
    exchange->transfer = transfer;
    exchange->on_changed = on_changed;
    transfer->deadline_ns = deadline_of(exchange);
    transfer->on_done = on_transfer_done;
    transfer->context = exchange;
    enum tl_err err = node_leader_transfer(server->node, transfer);
    if (err != TL_OK) {
        on_changed(exchange, err);
        return;
    }
    wait_begin(exchange, EXCHANGE_TRANSFERRING);
}

static void on_log_done(struct node_log_query *query, enum tl_err err)
{
    struct exchange *exchange = TL_CAST(exchange, query->context, EXCHANGE_MAGIC);
    wait_end(exchange);
    exchange->on_log(exchange, err, query);
}

void exchange_query_log(struct exchange *exchange, const struct node_log_query *query,
                        exchange_on_log on_log)
{
    exchange->on_log = on_log;
    exchange->log = h2o_mem_alloc_pool(&exchange->req->pool, sizeof *exchange->log);
    *exchange->log = *query;
    exchange->log->timeout_ns = exchange->server->options.request_timeout_ns;
    exchange->log->on_done = on_log_done;
    exchange->log->context = exchange;
    enum tl_err err = node_log_query(exchange->server->node, exchange->log);
    if (err != TL_OK) {
        on_log(exchange, err, exchange->log);
        return;
    }
    wait_begin(exchange, EXCHANGE_LOG);
}

/* ---- reads of any group, also from other nodes ---- */

static void on_fetch_done(struct node_fetch *fetch, enum tl_err err,
                          const struct fetch_result *result)
{
    struct exchange *exchange = TL_CAST(exchange, fetch->context, EXCHANGE_MAGIC);
    struct fetching *fetching = exchange->fetching;
    uint32_t at = (uint32_t)(fetch - fetching->all);
    fetching->is_left[at] = false;
    fetching->left_count--;
    if (err != TL_OK) cancel_fetches(exchange);
    if (fetching->left_count == 0) wait_end(exchange);
    exchange->on_fetched(exchange, err, at, result);
}

void exchange_fetch(struct exchange *exchange, const struct fetch *fetches, uint32_t fetches_count,
                    exchange_on_fetched on_fetched)
{
    TL_ASSERT(fetches_count >= 1);
    TL_ASSERT(fetches_count <= TABLETS_COUNT);
    struct http_server *server = exchange->server;
    struct fetching *fetching = h2o_mem_alloc_pool(
        &exchange->req->pool, sizeof *fetching + fetches_count * sizeof fetching->all[0]);
    *fetching = (struct fetching){.count = fetches_count};
    exchange->fetching = fetching;
    exchange->on_fetched = on_fetched;
    enum tl_err err = TL_OK;
    for (uint32_t i = 0; i < fetches_count; i++) {
        fetching->all[i] = (struct node_fetch){
            .fetch = fetches[i],
            .deadline_ns = deadline_of(exchange),
            .is_patient = exchange->is_patient,
            .on_done = on_fetch_done,
            .context = exchange,
        };
        err = node_fetch(server->node, &fetching->all[i]);
        if (err != TL_OK) break;
        fetching->is_left[i] = true;
        fetching->left_count++;
    }
    if (err != TL_OK) {
        cancel_fetches(exchange);
        on_fetched(exchange, err, 0, NULL);
        return;
    }
    wait_begin(exchange, EXCHANGE_FETCHING);
}

void exchange_cancel_fetches(struct exchange *exchange)
{
    if (exchange->waiting != EXCHANGE_FETCHING) return;
    cancel_fetches(exchange);
    wait_end(exchange);
}

struct fetch fetch_of_range(enum fetch_kind kind, raft_group group, const struct scan_range *range)
{
    return (struct fetch){
        .kind = kind,
        .group = group,
        .prefix = range->prefix,
        .start = range->start,
        .end = range->end,
        .after = range->after,
        .is_reverse = range->is_reverse,
    };
}

static void on_tablet_counted(struct exchange *exchange, enum tl_err err, uint32_t at,
                              const struct fetch_result *result)
{
    (void)at;
    if (err != TL_OK) {
        exchange->on_counted(exchange, err, 0);
        return;
    }
    exchange->fetched_count += result->rows_count;
    if (exchange->waiting == EXCHANGE_FETCHING) return;
    exchange->on_counted(exchange, TL_OK, exchange->fetched_count);
}

void exchange_count(struct exchange *exchange, uint32_t groups, const struct scan_range *range,
                    exchange_on_counted on_counted)
{
    struct fetch fetches[TABLETS_COUNT];
    uint32_t count = 0;
    for (raft_group group = 1; group <= TABLETS_COUNT; group++) {
        if ((groups & (1u << group)) == 0) continue;
        fetches[count++] = fetch_of_range(FETCH_COUNT, group, range);
    }
    if (count == 0) {
        on_counted(exchange, TL_OK, 0);
        return;
    }
    exchange->on_counted = on_counted;
    exchange_fetch(exchange, fetches, count, on_tablet_counted);
}

/* ---- rows ---- */

static void give_fetched_row(struct exchange *exchange, struct bytes rows)
{
    struct reader reader = reader_make(rows);
    struct bytes key;
    struct row_view row;
    if (!fetch_row_next(&reader, &key, &row.header, &row.content_type, &row.value)) {
        exchange->on_row(exchange, TL_ERR_NEWER_FORMAT, NULL);
        return;
    }
    enum tl_err err = http_make_room(exchange->server, row.value.count) ? TL_OK : TL_ERR_FULL;
    exchange->on_row(exchange, err, err == TL_OK ? &row : NULL);
}

static void give_kept_row(struct exchange *exchange)
{
    give_fetched_row(exchange, buf_bytes(exchange->kept));
}

/* Passes on the tentative write that replaces a fetched row. Returns false if there is none. */
static bool give_tentative_row(struct exchange *exchange, struct bytes rows)
{
    struct reader reader = reader_make(rows);
    struct bytes key;
    struct row_view row;
    bool has_row = fetch_row_next(&reader, &key, &row.header, &row.content_type, &row.value);
    const struct outbox_entry *kept = find_kept(exchange, has_row ? &row.header : NULL);
    if (kept == NULL) return false;
    enum tl_err err = show_kept(exchange, kept, &row);
    exchange->on_row(exchange, err, err == TL_OK ? &row : NULL);
    return true;
}

static void on_row_fetched(struct exchange *exchange, enum tl_err err, uint32_t at,
                           const struct fetch_result *result)
{
    (void)at;
    if (fetch_has_result(err)) {
        exchange->has_position = true;
        exchange->revision = result->revision;
        exchange->token_us = result->time_us;
        if (exchange->is_causal && give_tentative_row(exchange, result->rows)) return;
    }
    if (err != TL_OK) {
        exchange->on_row(exchange, err, NULL);
        return;
    }
    /* The row is borrowed, so it is copied if the answer has to wait for a later turn. */
    if (http_turn_has_room(exchange->server)) {
        give_fetched_row(exchange, result->rows);
    } else if (!http_make_room(exchange->server, result->rows.count)) {
        exchange->on_row(exchange, TL_ERR_FULL, NULL);
    } else {
        exchange_keep(exchange, buf_copy(result->rows));
        exchange_pause(exchange, give_kept_row);
    }
}

static void fetch_whole_row(struct exchange *exchange)
{
    const struct fetch fetch = {.group = exchange->group, .kind = FETCH_ROW, .key = exchange->key};
    exchange_fetch(exchange, &fetch, 1, on_row_fetched);
}

static void on_header_fetched(struct exchange *exchange, enum tl_err err, uint32_t at,
                              const struct fetch_result *result)
{
    (void)at;
    if (err != TL_OK) {
        exchange->on_row(exchange, err, NULL);
        return;
    }
    struct reader reader = reader_make(result->rows);
    struct bytes key, content_type, value;
    struct row_header header;
    bool is_there = fetch_row_next(&reader, &key, &header, &content_type, &value) &&
                    bytes_equal(key, exchange->key);
    if (is_there && !http_make_room(exchange->server, header.value_bytes)) {
        exchange->on_row(exchange, TL_ERR_FULL, NULL);
    } else {
        fetch_whole_row(exchange);
    }
}

static void fetch_row(struct exchange *exchange)
{
    if (has_room_for_any_row(exchange->server)) {
        fetch_whole_row(exchange);
        return;
    }
    const struct fetch header = {
        .kind = FETCH_PAGE,
        .group = exchange->group,
        .start = exchange->key,
        .rows_max = 1,
        .has_no_values = true,
    };
    exchange_fetch(exchange, &header, 1, on_header_fetched);
}

void exchange_read(struct exchange *exchange, exchange_on_row on_row)
{
    exchange->on_row = on_row;
    take_group_of_key(exchange);
    maybe_forget_token(exchange);
    if (is_elsewhere(exchange)) {
        fetch_row(exchange);
    } else {
        exchange_view(exchange, on_view_of_row);
    }
}

/* ---- waiting for the cluster to form ---- */

void exchange_await_cluster(struct exchange *exchange, exchange_on_resume on_resume)
{
    if (http_has_cluster(exchange->server)) {
        on_resume(exchange);
        return;
    }
    (void)deadline_of(exchange);
    exchange->on_resume = on_resume;
    h2o_linklist_insert(&exchange->server->awaiting, &exchange->paused);
    wait_begin(exchange, EXCHANGE_AWAITING_CLUSTER);
}

static void on_awaiting_timer(uv_timer_t *timer)
{
    (void)timer; /* exchange_on_turn() follows in the same iteration of the loop */
}

/* Resumes the exchanges whose wait is over, as far as the turn's limit allows. They are in the
 * order of their deadlines. */
static void resume_awaiting(struct http_server *server)
{
    while (!h2o_linklist_is_empty(&server->awaiting)) {
        struct exchange *exchange = TL_CONTAINER_OF(server->awaiting.next, struct exchange, paused);
        uint64_t now_ns = http_now_ns();
        bool is_over = http_has_cluster(server) || server->state != SERVER_OPEN ||
                       now_ns >= exchange->deadline_ns;
        if (!is_over || !http_turn_has_room(server)) {
            uint64_t left_ms = is_over ? 0 : (exchange->deadline_ns - now_ns) / 1000000u;
            int err = uv_timer_start(&server->awaiting_timer, on_awaiting_timer, left_ms + 1, 0);
            TL_ASSERT(err == 0);
            return;
        }
        h2o_linklist_unlink(&exchange->paused);
        wait_end(exchange);
        if (http_is_sharded(server)) exchange->group = GROUP_NONE;
        exchange_use_turn(exchange, HTTP_AHEAD_BYTES + exchange_body(exchange).count);
        exchange->on_resume(exchange); /* may free the exchange */
    }
}

/* ---- work in slices ---- */

bool http_turn_has_room(const struct http_server *server)
{
    return server->turn_bytes < HTTP_TURN_BYTES;
}

void exchange_use_turn(struct exchange *exchange, size_t bytes)
{
    exchange->used_bytes += bytes;
    exchange->server->turn_bytes += bytes;
}

void exchange_keep(struct exchange *exchange, struct buf *buf)
{
    buf_release(exchange->kept);
    exchange->kept = buf;
    http_connection_count(exchange->connection);
}

bool exchange_has_next(const struct exchange *exchange)
{
    const struct connection *connection = exchange->connection;
    size_t request_bytes = connection->head.bytes + exchange->req->entity.len;
    return !connection->head.is_chunked && connection->socket->input->size > request_bytes;
}

void exchange_pause(struct exchange *exchange, exchange_on_resume on_resume)
{
    struct http_server *server = exchange->server;
    TL_ASSERT(exchange->waiting == EXCHANGE_IDLE);
    exchange->waiting = EXCHANGE_PAUSED;
    exchange->on_resume = on_resume;
    server->exchanges_waiting_count++;
    bool is_small = exchange->used_bytes <= HTTP_SMALL_BYTES && !exchange_has_next(exchange);
    h2o_linklist_insert(is_small ? &server->paused_small : &server->paused_large,
                        &exchange->paused);
    http_server_stay_awake(server);
    check(exchange);
}

void exchange_pause_view(struct exchange *exchange)
{
    exchange_pause(exchange, view_now);
}

/* Continues exchanges of a list until `turn_bytes_max` of the turn are used. One that pauses again
 * waits at the end of its list. */
static void resume(struct http_server *server, h2o_linklist_t *paused, size_t turn_bytes_max)
{
    const h2o_linklist_t *newest = paused->prev;
    bool is_last = false;
    while (!is_last && !h2o_linklist_is_empty(paused) && server->turn_bytes < turn_bytes_max) {
        struct exchange *exchange = TL_CONTAINER_OF(paused->next, struct exchange, paused);
        is_last = &exchange->paused == newest;
        h2o_linklist_unlink(&exchange->paused);
        wait_end(exchange);
        exchange->on_resume(exchange); /* may free the exchange */
    }
}

/* Continues paused exchanges until the turn's limit is reached, so that any number of them does not
 * delay other work of the loop. Those that have used few bytes come first, so that a small answer
 * does not wait for many large ones; half of the turn is reserved for the large ones. */
void exchange_on_turn(uv_prepare_t *watch)
{
    struct http_server *server = TL_CAST(http_server, watch->data, HTTP_SERVER_MAGIC);
    http_socket_end_writes(server); /* the next pieces of large answers belong to the last turn */
    server->turn_bytes = 0;
    http_server_forget_readers(server);
    resume_awaiting(server);
    resume(server, &server->paused_small, HTTP_TURN_BYTES / 2);
    resume(server, &server->paused_large, HTTP_TURN_BYTES);
    resume(server, &server->paused_small, HTTP_TURN_BYTES);
    bool is_busy = !h2o_linklist_is_empty(&server->paused_small) ||
                   !h2o_linklist_is_empty(&server->paused_large) ||
                   !h2o_linklist_is_empty(&server->written);
    if (is_busy) return;
    int err = uv_idle_stop(&server->busy);
    TL_ASSERT(err == 0);
}
