/* control.c - starts changes of the cluster, and reads of the log and of snapshots, for an
 * exchange. */

#include "exchange.h"

static void on_change_done(struct node_change *change, enum tl_err err)
{
    struct exchange *exchange = TL_CAST(exchange, change->context, EXCHANGE_MAGIC);
    exchange_wait_end(exchange);
    exchange->on_changed(exchange, err);
}

void exchange_change(struct exchange *exchange, struct node_change *change,
                     exchange_on_changed on_changed)
{
    struct http_server *server = exchange->server;
    exchange->change = change;
    exchange->on_changed = on_changed;
    change->deadline_ns = exchange_deadline(exchange);
    change->on_done = on_change_done;
    change->context = exchange;
    enum tl_err err = node_change(server->node, change);
    if (err != TL_OK) {
        on_changed(exchange, err);
        return;
    }
    exchange_wait_begin(exchange, EXCHANGE_CHANGING);
}

static void on_transfer_done(struct node_leader_transfer *transfer, enum tl_err err)
{
    struct exchange *exchange = TL_CAST(exchange, transfer->context, EXCHANGE_MAGIC);
    exchange_wait_end(exchange);
    exchange->on_changed(exchange, err);
}

void exchange_transfer(struct exchange *exchange, struct node_leader_transfer *transfer,
                       exchange_on_changed on_changed)
{
    struct http_server *server = exchange->server;
    exchange->transfer = transfer;
    exchange->on_changed = on_changed;
    transfer->deadline_ns = exchange_deadline(exchange);
    transfer->on_done = on_transfer_done;
    transfer->context = exchange;
    enum tl_err err = node_leader_transfer(server->node, transfer);
    if (err != TL_OK) {
        on_changed(exchange, err);
        return;
    }
    exchange_wait_begin(exchange, EXCHANGE_TRANSFERRING);
}

static void on_chunk_done(struct node_chunk_read *read, enum tl_err err, struct bytes chunk)
{
    struct exchange *exchange = TL_CAST(exchange, read->context, EXCHANGE_MAGIC);
    exchange_wait_end(exchange);
    exchange->on_chunk(exchange, err, chunk);
}

void exchange_read_chunk(struct exchange *exchange, uint64_t id, uint32_t number,
                         exchange_on_chunk on_chunk)
{
    if (!exchange_audit_all_keys(exchange)) return;
    exchange->on_chunk = on_chunk;
    exchange->chunk = (struct node_chunk_read){
        .id = id,
        .number = number,
        .deadline_ns = exchange_deadline(exchange),
        .on_done = on_chunk_done,
        .context = exchange,
    };
    enum tl_err err = node_chunk_read(exchange->server->node, &exchange->chunk);
    if (err != TL_OK) {
        on_chunk(exchange, err, bytes_make(NULL, 0));
        return;
    }
    exchange_wait_begin(exchange, EXCHANGE_CHUNK);
}

static void on_log_done(struct node_log_query *query, enum tl_err err)
{
    struct exchange *exchange = TL_CAST(exchange, query->context, EXCHANGE_MAGIC);
    exchange_wait_end(exchange);
    exchange->on_log(exchange, err, query);
}

void exchange_query_log(struct exchange *exchange, const struct node_log_query *query,
                        exchange_on_log on_log)
{
    if (query->kind != NODE_LOG_VERIFY && !exchange_audit_all_keys(exchange)) return;
    exchange->on_log = on_log;
    exchange->log = exchange_alloc(exchange, sizeof *exchange->log);
    *exchange->log = *query;
    exchange->log->timeout_ns = exchange->server->options.request_timeout_ns;
    exchange->log->on_done = on_log_done;
    exchange->log->context = exchange;
    enum tl_err err = node_log_query(exchange->server->node, exchange->log);
    if (err != TL_OK) {
        on_log(exchange, err, exchange->log);
        return;
    }
    exchange_wait_begin(exchange, EXCHANGE_LOG);
}
