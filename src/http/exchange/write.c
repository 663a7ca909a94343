/* write.c - starts the write of an exchange, and handles its result. */

#include "exchange.h"

static void start_write(struct exchange *exchange, const struct command *command,
                        bool may_be_repeated, exchange_on_written on_written);

/* Sends a refused write again, with the caller's partners. Without partners the write is sent only
 * to record the refusal for its idempotency key. Returns false if the write is not sent. */
static bool try_with_partners(struct exchange *exchange, const struct buf *first_try)
{
    struct command command;
    enum tl_err err = command_decode(entry_payload(first_try), &command);
    TL_ASSERT(err == TL_OK);
    struct buf *partners = exchange_list_partners(exchange);
    if (partners == NULL && !command.has_idempotency_key) return false;

    if (partners != NULL) command.partners = buf_bytes(partners);
    command.is_first_try = false;
    command.records_max = exchange->server->options.idempotency_records; /* a leader changes it */
    start_write(exchange, &command, exchange->write.may_resend, exchange->on_written);
    buf_release(partners);
    return true;
}

static void on_write_done(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct exchange *exchange = TL_CAST(exchange, write->context, EXCHANGE_MAGIC);
    exchange_wait_end(exchange);

    struct buf *first_try = TL_TAKE(&exchange->first_try);
    bool is_sent_again = first_try != NULL && err == TL_OK && result->status == KV_NOT_OWNER &&
                         (result->flags & KV_RESULT_REPLAYED) == 0 &&
                         try_with_partners(exchange, first_try);
    buf_release(first_try);
    if (is_sent_again) return;

    exchange->is_tentative = err == TL_OK && write->is_tentative && result->status != KV_READ_ONLY;
    if (err == TL_OK && !write->is_tentative) { /* a tentative write is not in the log yet */
        exchange_set_position(exchange, result->group_revision, result->time_us);
        uint64_t *written_us = &exchange->server->written_time_us;
        if (write->group == NODE_DATA_GROUP) *written_us = TL_MAX(*written_us, result->time_us);
    }
    if (err == TL_OK && result->status == KV_TOO_MANY_RECORDS) {
        exchange->retry_after_s = node_log_time_seconds(result->retry_after_us);
        exchange->server->counters.records_refusals_count++;
    }
    respond_write_headers(exchange, result);
    exchange->on_written(exchange, err, result);
}

/* Returns whether the write may be accepted tentatively. The node later sends such a write with its
 * own condition and idempotency key, so the request must have neither. */
static bool may_be_tentative(const struct exchange *exchange)
{
    const struct request_options *options = &exchange->options;
    return exchange->may_be_tentative && options->condition == CONDITION_NONE &&
           !options->has_idempotency_key;
}

/* Passes exchange->write to the node, unless the check of its leases has failed with `err`. */
static void submit(struct exchange *exchange, enum tl_err err)
{
    if (exchange->first_try != NULL) exchange->write.entry = buf_acquire(exchange->first_try);
    if (err == TL_OK) err = node_write(exchange->server->node, &exchange->write);
    if (err != TL_OK) {
        buf_release(TL_TAKE(&exchange->first_try));
        buf_release(TL_TAKE(&exchange->write.entry));
        respond_write_headers(exchange, NULL);
        exchange->on_written(exchange, err, NULL);
        return;
    }
    exchange_wait_begin(exchange, EXCHANGE_WRITING);
}

static void start_write(struct exchange *exchange, const struct command *command,
                        bool may_be_repeated, exchange_on_written on_written)
{
    uint32_t formats = node_formats(exchange->server->node);
    if (!command_is_enabled(command, formats)) {
        respond_failure(exchange, http_has_cluster(exchange->server)
                                      ? failure_of_refusal(REFUSAL_NOT_ENABLED)
                                      : failure_of_err(TL_ERR_STARTING));
        return;
    }

    TL_ASSERT(exchange->is_authorized);
    exchange->on_written = on_written;
    exchange->command_type = command->type;
    char author[AUTHOR_BYTES_MAX + 1];
    struct command sent = *command;
    command_set_format(&sent, formats, exchange_author(exchange, author));
    bool spans_tablets = exchange->family == FAMILY_TXN && exchange->group == GROUP_NONE;
    exchange->write = (struct node_write){
        .group = spans_tablets ? NODE_ACROSS_TABLETS : exchange->group,
        .tenant = exchange_tenant(exchange),
        .entry = command_encode(&sent),
        .deadline_ns = exchange_deadline(exchange),
        .causal_token_us = command->causal_token_us,
        .may_resend = may_be_repeated,
        .awaits_leader = exchange->awaits_leader,
        .needs_leader = command->type == COMMAND_RENEW && exchange->family == FAMILY_ETCD,
        .may_be_tentative = may_be_tentative(exchange),
        .seen_us = exchange->seen_time_us,
        .on_done = on_write_done,
        .context = exchange,
    };

    if (command->is_first_try) {
        exchange->first_try = TL_TAKE(&exchange->write.entry);
        exchange_check_leases(exchange, command, submit);
    } else {
        submit(exchange, TL_OK);
    }
}

void exchange_write(struct exchange *exchange, struct command *command,
                    exchange_on_written on_written)
{
    if (!exchange_authorize_write(exchange, command->type)) return;
    if (command->type != COMMAND_TXN) command->key = exchange->key;
    raft_group group = node_group_of_key(exchange->server->node, exchange->key);
    exchange_set_tablet(exchange, group, true);
    exchange_write_in(exchange, group, command, on_written);
}

void exchange_write_in(struct exchange *exchange, raft_group group, struct command *command,
                       exchange_on_written on_written)
{
    const struct request_options *options = &exchange->options;
    struct http_server *server = exchange->server;
    exchange->group = group;

    command->sequence = options->sequence;
    if (options->nonce != 0) command->nonce = options->nonce;
    if (command->is_timed) {
        command->caller = exchange_caller_name(exchange);
        command->is_admin = exchange_is_admin(exchange);
        command->is_first_try =
            !command->is_admin && (command->lease != 0 || command->type == COMMAND_TXN);
    }

    exchange_drop_causal_token(exchange);
    if (command->type != COMMAND_TXN) { /* a transaction has its conditions in its body */
        command->condition = options->condition;
        command->condition_revision = options->condition_revision;
    }
    command->has_idempotency_key = options->has_idempotency_key;
    command->idempotency_key = options->idempotency_key;
    command->origin = node_self(server->node);
    command->causal_token_us = options->causal_token_us;
    command->value_bytes_max = server->options.value_bytes_max;
    command->records_max = server->options.idempotency_records;

    /* The node may resend a write only if that is harmless: an idempotency key makes a duplicate
     * recognizable, and a second copy of these two commands only extends a deadline. */
    bool is_repeatable = command->type == COMMAND_RENEW || command->type == COMMAND_LOCK;
    start_write(exchange, command, options->has_idempotency_key || is_repeatable, on_written);
}

static void on_checkpoint_done(struct node_write *write, enum tl_err err,
                               const struct kv_result *result)
{
    struct exchange *exchange = TL_CAST(exchange, write->context, EXCHANGE_MAGIC);
    exchange_wait_end(exchange);
    exchange->on_written(exchange, err, result);
}

void exchange_checkpoint(struct exchange *exchange, uint64_t id, exchange_on_written on_written)
{
    TL_ASSERT(exchange->is_authorized);
    exchange->on_written = on_written;
    exchange->write = (struct node_write){.tenant = exchange_tenant(exchange),
                                          .deadline_ns = exchange_deadline(exchange),
                                          .on_done = on_checkpoint_done,
                                          .context = exchange};
    enum tl_err err = node_checkpoint(exchange->server->node, &exchange->write, id);
    if (err == TL_OK) {
        exchange_wait_begin(exchange, EXCHANGE_WRITING);
    } else {
        on_written(exchange, err, NULL);
    }
}

void respond_checkpoint_failure(struct exchange *exchange, enum tl_err err)
{
    /* A checkpoint has no lasting effect, so its outcome is never unknown. */
    if (err == TL_OK || err == TL_ERR_UNKNOWN) err = TL_ERR_TIMEOUT;
    struct failure failure = *failure_of_err(err);
    char message[256 + ADDRESS_BYTES_MAX];
    if (err == TL_ERR_BUSY) {
        failure.message =
            "the next checkpoint begins only after a pause, because checkpoints may delay "
            "writes for at most 5 % of the time; retry later";
    } else if (err == TL_ERR_LOCKED || err == TL_ERR_TIMEOUT) {
        struct hold_limit limit = node_hold_limit(exchange->server->node);
        (void)text_format(message, sizeof message,
                          "the checkpoint has failed, because %s within %llu ms; the slowest "
                          "member, %s, needs %u ms for a commit",
                          err == TL_ERR_LOCKED ? "a transaction across tablets has not ended"
                                               : "not all tablets have responded",
                          (unsigned long long)(limit.ns / 1000000), limit.slowest, limit.commit_ms);
        failure.message = message;
    }
    respond_failure(exchange, &failure);
}

void exchange_write_group(struct exchange *exchange, raft_group group, struct command *command,
                          exchange_on_written on_written)
{
    exchange->group = group;
    command->origin = node_self(exchange->server->node);
    start_write(exchange, command, true, on_written);
}

void exchange_write_group_once(struct exchange *exchange, raft_group group, struct command *command,
                               exchange_on_written on_written)
{
    exchange->group = group;
    command->origin = node_self(exchange->server->node);
    start_write(exchange, command, false, on_written);
}
