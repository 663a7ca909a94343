/* checkpoint.c - POST /v1/checkpoints: a consistent state of the whole cluster, as a position. */

#include "kv.h"
#include "watch_lines.h"

#define RESPONSE_BYTES 600u

/* Responds with the position that consists of a revision for each data group, and with the
 * tablets' log indexes unless `indexes` is NULL. */
static void respond_checkpoint(struct exchange *exchange, const uint64_t *revisions,
                               const raft_index *indexes, uint32_t count)
{
    struct text text = text_make(exchange->pool, RESPONSE_BYTES);
    json_begin_document(&text);
    json_begin_string(&text, "position");
    watch_position_add(&text, revisions, count, exchange->server->cluster_text);
    json_end_string(&text);
    if (indexes != NULL) {
        json_begin_array(&text, "tablets");
        for (uint32_t i = 0; i < count; i++) {
            json_begin_object(&text, NULL);
            json_write_u64(&text, "index", indexes[i]);
            json_write_u64(&text, "revision", revisions[i]);
            json_end_object(&text);
        }
        json_end_array(&text);
    }
    json_end_object(&text);
    respond_json(exchange, 201, &text);
}

static void on_revision(struct exchange *exchange, enum tl_err err, uint32_t at,
                        const struct fetch_result *result)
{
    (void)at;
    if (!exchange_expect_ok(exchange, err)) return;
    exchange_set_position(exchange, result->revision, result->time_us);
    respond_checkpoint(exchange, &result->revision, NULL, 1);
}

static void on_checkpoint(struct exchange *exchange, enum tl_err err,
                          const struct kv_result *result)
{
    const bool *wants_indexes = exchange->handler_state;
    struct checkpoint checkpoint;
    if (err == TL_OK && checkpoint_decode(result->results, &checkpoint)) {
        respond_checkpoint(exchange, checkpoint.revisions,
                           *wants_indexes ? checkpoint.indexes : NULL, TABLETS_COUNT);
        return;
    }
    respond_checkpoint_failure(exchange, err);
}

static const struct failure *check_request(struct exchange *exchange)
{
    bool *wants_indexes = exchange_create_state(exchange, sizeof *wants_indexes);
    struct query_param indexes = {.name = "indexes"};
    const struct failure *failure = exchange_parse_query(exchange, &indexes, 1);
    if (failure == NULL) failure = kv_parse_flag(exchange, &indexes, wants_indexes);
    if (failure != NULL) return failure;
    if (!http_has_cluster(exchange->server)) return failure_of_err(TL_ERR_STARTING);
    return NULL;
}

void checkpoint_serve(struct exchange *exchange)
{
    if (!exchange_expect_post(exchange)) return;
    const struct failure *failure = check_request(exchange);
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }
    exchange->is_authorized = true; /* any token suffices, because a position reveals no key */
    if (http_is_sharded(exchange->server)) {
        exchange_checkpoint(exchange, CHECKPOINT_ANY, on_checkpoint);
        return;
    }
    /* Counting all keys is a linearizable read that touches no row. */
    const struct fetch fetch = {.kind = FETCH_COUNT, .group = NODE_DATA_GROUP};
    exchange_fetch(exchange, &fetch, 1, on_revision);
}
