/* snapshots.c - /v1/snapshots: a client reads the snapshot of a group, chunk by chunk. */

#include "admin.h"

#include <jansson.h>

#define ID_DIGITS 16u

void snapshots_serve(struct exchange *exchange)
{
    raft_group group;
    if (!admin_take_group(exchange, &group)) return;
    /* A backup of a partly restored cluster would look complete. */
    if (node_is_restoring(exchange->server->node)) {
        respond_refusal(exchange, REFUSAL_RESTORING);
        return;
    }
    uint64_t id;
    enum tl_err err = node_backup_begin(exchange->server->node, group, &id);
    if (err != TL_OK) {
        respond_failure(exchange, failure_of_err(err));
        return;
    }
    char text[ID_DIGITS + 1];
    (void)text_format(text, sizeof text, "%016llx", (unsigned long long)id);
    json_t *root = json_object();
    json_put_string(root, "id", text);
    respond_document(exchange, 201, root);
}

static void on_chunk(struct exchange *exchange, enum tl_err err, struct bytes chunk)
{
    static const struct failure busy = {
        503, "busy", "the snapshot is still being created, or another of its chunks is being read",
        false};
    static const struct failure full = {
        507, "disk_full", "this node has too little free space to keep the snapshot", false};
    if (err == TL_OK && !exchange_reserve(exchange, chunk.count)) err = TL_ERR_FULL;
    if (err == TL_OK) {
        respond(exchange, 200, bytes_of("application/octet-stream"), respond_copy(exchange, chunk));
    } else if (err == TL_ERR_NOT_FOUND) {
        respond_refusal(exchange, REFUSAL_SNAPSHOT);
    } else if (err == TL_ERR_BUSY || err == TL_ERR_NO_SPACE) {
        respond_failure(exchange, err == TL_ERR_BUSY ? &busy : &full);
    } else {
        respond_failure(exchange, failure_of_err(err));
    }
}

static void serve_chunk(struct exchange *exchange, uint64_t id, struct bytes rest)
{
    uint64_t number;
    if (rest.data[0] != '/' || !parse_u64(bytes_skip(rest, 1), &number) || number > UINT32_MAX) {
        respond_refusal(exchange, REFUSAL_SNAPSHOT);
    } else if (exchange_take_get(exchange, NULL, 0)) {
        exchange_read_chunk(exchange, id, (uint32_t)number, on_chunk);
    }
}

static void serve_end(struct exchange *exchange, uint64_t id)
{
    if (exchange->method != METHOD_DELETE) {
        respond_method(exchange, "DELETE");
    } else if (!exchange_take_query(exchange, NULL, 0)) {
        return;
    } else if (node_backup_end(exchange->server->node, id) != TL_OK) {
        respond_refusal(exchange, REFUSAL_SNAPSHOT);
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
        serve_end(exchange, id);
    } else {
        serve_chunk(exchange, id, bytes_skip(rest, ID_DIGITS));
    }
}
