/* control.c - starts changes of the cluster and queries of the log for an exchange. */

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

static void on_log_done(struct node_log_query *query, enum tl_err err)
{
    struct exchange *exchange = TL_CAST(exchange, query->context, EXCHANGE_MAGIC);
    exchange_wait_end(exchange);
    exchange->on_log(exchange, err, query);
}

void exchange_query_log(struct exchange *exchange, const struct node_log_query *query,
                        exchange_on_log on_log)
{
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
