/* snapshots.c - /v1/snapshots: a client reads the snapshot of a group, chunk by chunk. */

#include "admin.h"

#include <jansson.h>

#include "trilith/wire/attempt.h"

#define ID_DIGITS 16u

static bool parse_id(struct bytes text, uint64_t *out_id)
{
    return text.count == ID_DIGITS && parse_hex_u64(text, out_id);
}

/* Parses the body of a POST. *out_checkpoint is 0 if the body names no checkpoint. */
static bool parse_body(struct bytes body, raft_group *out_group, uint64_t *out_checkpoint)
{
    json_t *root = json_parse(body);
    const json_t *id = json_object_get(root, "checkpoint");
    uint64_t group = 0;
    *out_checkpoint = 0;
    bool is_valid = json_object_size(root) == 1u + (id != NULL) &&
                    admin_parse_number(json_object_get(root, "group"), UINT32_MAX, &group);
    if (is_valid && id != NULL) {
        is_valid =
            json_is_string(id) && group != 0 &&
            parse_id(bytes_make((const uint8_t *)json_string_value(id), json_string_length(id)),
                     out_checkpoint) &&
            *out_checkpoint > CHECKPOINT_ANY;
    }
    json_decref(root);
    *out_group = (raft_group)group;
    return is_valid;
}

/* Returns whether the cluster can take checkpoints, and otherwise responds. */
static bool require_shards(struct exchange *exchange)
{
    static const struct failure no_shards = {
        400, "bad_request", "a snapshot can have a checkpoint only in a cluster with shards",
        false};
    struct http_server *server = exchange->server;
    if (!http_has_cluster(server)) {
        respond_failure(exchange, failure_of_err(TL_ERR_STARTING));
    } else if (!http_is_sharded(server)) {
        respond_failure(exchange, &no_shards);
    } else {
        return true;
    }
    return false;
}

void snapshots_serve(struct exchange *exchange)
{
    static const struct failure bad_body = {
        400, "bad_request",
        "the body must be a JSON object with the number `group`; for a tablet it may also have "
        "`checkpoint`, a string of 16 hexadecimal digits whose value is above 1",
        false};

    raft_group group;
    uint64_t checkpoint;
    if (!admin_expect_post(exchange)) return;
    if (!parse_body(exchange->request.body, &group, &checkpoint)) {
        respond_failure(exchange, &bad_body);
        return;
    }
    if (checkpoint != 0 && !require_shards(exchange)) return;

    /* A backup of a partly restored cluster would look complete. */
    if (node_is_restoring(exchange->server->node)) {
        respond_refusal(exchange, REFUSAL_RESTORING);
        return;
    }

    uint64_t id;
    struct node *node = exchange->server->node;
    enum tl_err err = checkpoint != 0 ? node_backup_register(node, group, checkpoint, &id)
                                      : node_backup_begin(node, group, &id);
    if (!exchange_expect_ok(exchange, err)) return;

    char text[ID_DIGITS + 1];
    (void)text_format(text, sizeof text, "%016llx", (unsigned long long)id);
    json_t *root = json_object();
    json_put_string(root, "id", text);
    respond_document(exchange, 201, root);
}

static void respond_error(struct exchange *exchange, enum tl_err err)
{
    static const struct failure busy = {
        503, "busy", "the snapshot is still being created, or another of its chunks is being read",
        false};
    static const struct failure full = {
        507, "disk_full", "this node has too little free space to keep the snapshot", false};
    if (err == TL_ERR_NOT_FOUND) {
        respond_refusal(exchange, REFUSAL_SNAPSHOT);
    } else if (err == TL_ERR_BUSY || err == TL_ERR_NO_SPACE) {
        respond_failure(exchange, err == TL_ERR_BUSY ? &busy : &full);
    } else {
        respond_failure(exchange, failure_of_err(err));
    }
}

static void on_chunk(struct exchange *exchange, enum tl_err err, struct bytes chunk)
{
    if (err == TL_OK && !exchange_reserve(exchange, chunk.count)) err = TL_ERR_FULL;
    if (err == TL_OK) {
        respond(exchange, 200, bytes_of("application/octet-stream"), respond_copy(exchange, chunk));
    } else {
        respond_error(exchange, err);
    }
}

static void serve_chunk(struct exchange *exchange, uint64_t id, struct bytes rest)
{
    uint64_t number;
    if (rest.data[0] != '/' || !parse_u64(bytes_skip(rest, 1), &number) || number > UINT32_MAX) {
        respond_refusal(exchange, REFUSAL_SNAPSHOT);
    } else if (exchange_expect_get(exchange, NULL, 0)) {
        exchange_read_chunk(exchange, id, (uint32_t)number, on_chunk);
    }
}

static void on_checkpoint(struct exchange *exchange, enum tl_err err,
                          const struct kv_result *result)
{
    struct checkpoint checkpoint;
    if (err != TL_OK || !checkpoint_decode(result->results, &checkpoint)) {
        respond_checkpoint_failure(exchange, err);
        return;
    }
    json_t *root = json_object(), *indexes = json_array();
    for (uint32_t i = 0; i < TABLETS_COUNT; i++)
        (void)json_array_append_new(indexes, json_integer((json_int_t)checkpoint.indexes[i]));
    (void)json_object_set_new(root, "indexes", indexes);
    respond_document(exchange, 200, root);
}

/* POST takes the snapshot's checkpoint, GET renews the snapshot, and DELETE releases it. */
static void serve_snapshot(struct exchange *exchange, uint64_t id)
{
    struct node *node = exchange->server->node;
    bool is_post = exchange->method == METHOD_POST, is_get = exchange->method == METHOD_GET;
    if (!is_post && !is_get && exchange->method != METHOD_DELETE) {
        respond_method(exchange, "GET, POST, DELETE");
        return;
    }
    if (!exchange_expect_query(exchange, NULL, 0)) return;
    if (is_post && !admin_expect_empty_body(exchange)) return;

    uint64_t checkpoint = 0;
    enum tl_err err = is_post  ? node_backup_claim_checkpoint(node, id, &checkpoint)
                      : is_get ? node_backup_renew(node, id)
                               : node_backup_end(node, id);
    if (err != TL_OK) {
        respond_error(exchange, err);
    } else if (is_post) {
        exchange_checkpoint(exchange, checkpoint, on_checkpoint);
    } else {
        respond_document(exchange, 200, json_object());
    }
}

void snapshot_serve(struct exchange *exchange)
{
    struct bytes rest = bytes_skip(exchange->path, strlen(SNAPSHOTS_PREFIX));
    uint64_t id;
    if (rest.count < ID_DIGITS || !parse_hex_u64(bytes_make(rest.data, ID_DIGITS), &id)) {
        respond_refusal(exchange, REFUSAL_SNAPSHOT);
    } else if (rest.count == ID_DIGITS) {
        serve_snapshot(exchange, id);
    } else {
        serve_chunk(exchange, id, bytes_skip(rest, ID_DIGITS));
    }
}
