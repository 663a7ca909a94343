/* key_value_store_view.c - /key-value-store-view: lists the nodes that are up, and adds and removes
 * nodes.
 *
 * A stopped member drops out of the view automatically, and reappears when it restarts. A node that
 * is added may therefore be an existing member that is down; the request waits for it as for a new
 * node.
 */

#include "compat.h"

#include "causal.h"
#include "key_value_store.h"
#include "trilith/base/address.h"
#include "trilith/encoding/json_reader.h"

#define VIEW_BYTES 512u /* enough for a typical response */

static void respond_message(struct exchange *exchange, int status, const char *message)
{
    struct text text = text_make(exchange->pool, VIEW_BYTES);
    json_begin_document(&text);
    json_write_plain(&text, "message", message);
    json_end_object(&text);
    respond_json(exchange, status, &text);
}

static void serve_get(struct exchange *exchange)
{
    struct node_status status;
    const char *addresses[CLUSTER_MEMBERS_MAX];
    node_get_status(exchange->server->node, &status);
    uint32_t count = describe_view(exchange->server, &status, addresses);
    struct text text = text_make(exchange->pool, VIEW_BYTES);
    json_begin_document(&text);
    json_write_plain(&text, "message", "View retrieved successfully");
    json_begin_string(&text, "view");
    for (uint32_t i = 0; i < count; i++) {
        if (i > 0) text_add_string(&text, ",");
        text_add_string(&text, addresses[i]);
    }
    json_end_string(&text);
    json_end_object(&text);
    respond_json(exchange, 200, &text);
}

/* ---- changes ---- */

static void fail(struct exchange *exchange, enum tl_err err, const struct failure *failure)
{
    if (err != TL_OK) {
        key_value_store_fail(exchange, failure);
        return;
    }
    bool is_silent = strcmp(failure->code, MEMBERS_NODE_UNREACHABLE) == 0;
    int status = causal_respond_outcome(exchange, failure);
    key_value_store_refuse(exchange, status,
                           is_silent ? "Socket address does not answer" : failure->message);
}

static void on_added(struct exchange *exchange, enum tl_err err)
{
    const struct failure *failure = members_failure(exchange, err);
    if (failure != NULL) {
        fail(exchange, err, failure);
        return;
    }
    respond_message(exchange, 201, "Replica added successfully to the view");
}

static void on_deleted(struct exchange *exchange, enum tl_err err)
{
    const struct failure *failure = members_failure(exchange, err);
    if (failure != NULL) {
        fail(exchange, err, failure);
        return;
    }
    if (!exchange->change->report.is_changed) {
        key_value_store_refuse(exchange, 404, "Socket address does not exist in the view");
        return;
    }
    respond_message(exchange, 200, "Replica deleted successfully from the view");
}

static bool is_in_view(const struct exchange *exchange, struct bytes text)
{
    struct node_status status;
    const char *addresses[CLUSTER_MEMBERS_MAX];
    char address[ADDRESS_BYTES_MAX];
    char peer_address[ADDRESS_BYTES_MAX];
    if (address_parse_node(text, address, peer_address, ADDRESS_BYTES_MAX) != TL_OK) return false;
    node_get_status(exchange->server->node, &status);
    uint32_t count = describe_view(exchange->server, &status, addresses);
    for (uint32_t i = 0; i < count; i++) {
        if (strcmp(addresses[i], address) == 0) return true;
    }
    return false;
}

/* Returns the first non-empty string among the fields, decoded; empty if none was sent. */
static struct bytes parse_address(struct exchange *exchange, const struct body_field *fields,
                                  size_t fields_count)
{
    for (size_t i = 0; i < fields_count; i++) {
        if (fields[i].json.count == 0) continue;
        struct json_reader reader = json_reader_make(fields[i].json);
        if (json_reader_kind(&reader) != JSON_KIND_STRING) continue;
        struct json_string string = json_reader_string(&reader);
        if (string.raw.count == 0) continue;
        uint8_t *bytes = exchange_alloc(exchange, string.raw.count);
        return bytes_make(bytes, json_string_decode(string, bytes));
    }
    return bytes_make(NULL, 0);
}

static void serve_change(struct exchange *exchange)
{
    struct body_field fields[] = {{.name = "socket-address"}, {.name = "SA"}};
    if (!key_value_store_parse_body(exchange, fields, TL_COUNT_OF(fields))) return;
    struct bytes address = parse_address(exchange, fields, TL_COUNT_OF(fields));
    bool is_put = exchange->method == METHOD_PUT;
    if (address.count == 0) {
        key_value_store_refuse(exchange, 404, "Socket address wasn't sent");
    } else if (is_put && is_in_view(exchange, address)) {
        key_value_store_refuse(exchange, 404, "Socket address already exists in the view");
    } else {
        const struct failure *failure =
            members_change(exchange, is_put ? NODE_CHANGE_ADD : NODE_CHANGE_REMOVE, address,
                           is_put ? on_added : on_deleted);
        if (failure != NULL) fail(exchange, TL_OK, failure);
    }
}

void key_value_store_view_serve(struct exchange *exchange)
{
    if (exchange->method == METHOD_POST || exchange->method == METHOD_OTHER) {
        key_value_store_refuse_method(exchange, "GET, HEAD, PUT, DELETE");
    } else if (!http_has_cluster(exchange->server)) {
        key_value_store_fail(exchange, failure_of_err(TL_ERR_STARTING));
    } else if (exchange->method == METHOD_GET || exchange->method == METHOD_HEAD) {
        serve_get(exchange);
    } else {
        serve_change(exchange);
    }
}
