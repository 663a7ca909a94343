/* key_value_store_shard.c - /key-value-store-shard/...: the shards, their members, and changes. */

#include "compat.h"

#include "key_value_store.h"
#include "../status/shards.h"
#include "trilith/encoding/json_reader.h"

#define PREFIX "/key-value-store-shard/"
#define RESPONSE_BYTES 256u
#define NUMBER_BYTES 24u

/* Responds with only a message. Appends the shard's number to it unless `shard` is SHARD_NONE. */
static void respond_message(struct exchange *exchange, int status, const char *message,
                            uint32_t shard)
{
    struct text text = text_make(exchange->pool, RESPONSE_BYTES);
    json_begin_document(&text);
    json_begin_string(&text, "message");
    text_add_string(&text, message);
    if (shard != SHARD_NONE) text_add_u64(&text, shard);
    json_end_string(&text);
    json_end_object(&text);
    respond_json(exchange, status, &text);
}

/* Begins a response with its message. */
static struct text begin_response(struct exchange *exchange, const char *message)
{
    struct text text = text_make(exchange->pool, RESPONSE_BYTES);
    json_begin_document(&text);
    json_write_plain(&text, "message", message);
    return text;
}

static void end_response(struct exchange *exchange, struct text *text)
{
    json_end_object(text);
    respond_json(exchange, 200, text);
}

/* Adds a list: ["a","b"] or [1,2]; with --list-format string "a,b" or "1,2". No item needs
 * escaping. */
static void add_list(struct text *text, const struct http_server *server, const char *name,
                     const struct bytes *items, uint32_t items_count, bool are_numbers)
{
    if (server->options.has_string_lists) {
        json_begin_string(text, name);
        for (uint32_t i = 0; i < items_count; i++) {
            if (i > 0) text_add_string(text, ",");
            text_add(text, items[i]);
        }
        json_end_string(text);
        return;
    }

    json_begin_array(text, name);
    for (uint32_t i = 0; i < items_count; i++) {
        if (are_numbers) {
            json_write_encoded(text, NULL, items[i]);
        } else {
            json_write_string(text, NULL, items[i]);
        }
    }
    json_end_array(text);
}

/* Returns the shard whose id ends the path, or SHARD_NONE if there is no such shard. */
static uint32_t named_shard(const struct exchange *exchange)
{
    uint64_t id;
    bool is_found = parse_u64(exchange->key, &id) && shard_exists(exchange->server, id);
    return is_found ? (uint32_t)id : SHARD_NONE;
}

static void refuse_shard(struct exchange *exchange)
{
    respond_message(exchange, 404, "ERROR: shard-id does not exist", SHARD_NONE);
}

/* ---- queries ---- */

static void serve_ids(struct exchange *exchange)
{
    struct bytes ids[SHARDS_MAX];
    uint32_t shards[SHARDS_MAX];
    uint32_t ids_count = shards_list(exchange->server, shards);
    for (uint32_t i = 0; i < ids_count; i++) {
        struct text id = text_make(exchange->pool, NUMBER_BYTES);
        text_add_u64(&id, shards[i]);
        ids[i] = text_bytes(&id);
    }
    struct text text = begin_response(exchange, "Shard IDs retrieved successfully");
    add_list(&text, exchange->server, "shard-ids", ids, ids_count, true);
    end_response(exchange, &text);
}

static void serve_node(struct exchange *exchange)
{
    struct text text = begin_response(exchange, "Shard ID of the node retrieved successfully");
    key_value_store_add_shard(&text, exchange->server, shard_of_node(exchange->server));
    end_response(exchange, &text);
}

/* Lists the addresses of a shard's members and returns their number. Fills `node`, from which the
 * addresses are borrowed. */
static uint32_t find_addresses(const struct exchange *exchange, uint32_t shard,
                               struct node_status *node,
                               struct bytes out_addresses[CLUSTER_MEMBERS_MAX])
{
    const struct member *members[CLUSTER_MEMBERS_MAX];
    node_get_status(exchange->server->node, node);
    uint32_t count = shard_members(node, shard, members);
    for (uint32_t i = 0; i < count; i++) out_addresses[i] = bytes_of(members[i]->address);
    return count;
}

static void serve_members(struct exchange *exchange)
{
    uint32_t shard = named_shard(exchange);
    if (shard == SHARD_NONE) {
        refuse_shard(exchange);
        return;
    }
    struct node_status node;
    struct bytes addresses[CLUSTER_MEMBERS_MAX];
    uint32_t count = find_addresses(exchange, shard, &node, addresses);
    struct text text = begin_response(exchange, "Members of shard ID retrieved successfully");
    add_list(&text, exchange->server, "shard-id-members", addresses, count, false);
    end_response(exchange, &text);
}

static void on_counted(struct exchange *exchange, enum tl_err err, uint64_t count)
{
    if (err != TL_OK) {
        key_value_store_fail(exchange, failure_of_err(err));
        return;
    }
    struct text text = begin_response(exchange, "Key count of shard ID retrieved successfully");
    json_write_u64(&text, "shard-id-key-count", count);
    end_response(exchange, &text);
}

static void serve_count(struct exchange *exchange)
{
    uint32_t shard = named_shard(exchange);
    if (shard == SHARD_NONE) {
        refuse_shard(exchange);
    } else {
        shard_count_keys(exchange, shard, on_counted);
    }
}

/* ---- changes ---- */

static bool is_refusal(const struct exchange *exchange, const char *code)
{
    const char *refusal = exchange->change->report.refusal_code;
    return refusal != NULL && strcmp(refusal, code) == 0;
}

/* Responds to a failed add-member or reshard request with an error that the two have in common. */
static void refuse_change(struct exchange *exchange, enum tl_err err, const struct failure *failure)
{
    if (err != TL_OK) {
        key_value_store_fail(exchange, failure);
    } else if (is_refusal(exchange, "shard_without_quorum")) {
        respond_message(exchange, 503, "No quorum of shard ", exchange->change->report.shard);
    } else {
        respond_message(exchange, failure->status == 409 ? 400 : failure->status, failure->message,
                        SHARD_NONE);
    }
}

static void on_member_added(struct exchange *exchange, enum tl_err err)
{
    const struct failure *failure = members_failure(exchange, err);
    uint32_t shard = exchange->change->shards;
    if (failure == NULL) {
        respond_message(exchange, 200, "Member added to shard ", shard);
    } else if (err == TL_OK && is_refusal(exchange, "shard_too_small")) {
        respond_message(exchange, 401, "Fault-Tolerance error", shard);
    } else if (err == TL_OK && is_refusal(exchange, "unknown_member")) {
        key_value_store_refuse(exchange, 404, "Socket address does not exist in the view");
    } else {
        refuse_change(exchange, err, failure);
    }
}

/* Serves add-member. Without shards every member already belongs to the only shard, so there is
 * nothing to add. */
static void serve_add_member(struct exchange *exchange)
{
    struct body_field field = {.name = "socket-address"};
    if (!key_value_store_parse_body(exchange, &field, 1)) return;
    struct json_reader reader = json_reader_make(field.json);
    if (field.json.count == 0 || json_reader_kind(&reader) != JSON_KIND_STRING) {
        key_value_store_refuse(exchange, 404, "Socket address wasn't sent");
        return;
    }

    uint32_t shard = named_shard(exchange);
    if (shard == SHARD_NONE) {
        respond_message(exchange, 401, "Trying to add to nonexistent shard", SHARD_NONE);
        return;
    }

    struct bytes address = json_reader_string(&reader).raw;
    struct node_status node;
    struct bytes addresses[CLUSTER_MEMBERS_MAX];
    uint32_t count = find_addresses(exchange, shard, &node, addresses);
    for (uint32_t i = 0; i < count; i++) {
        if (!bytes_equal(addresses[i], address)) continue;
        respond_message(exchange, 404, "Node already in shard ", shard);
        return;
    }

    bool is_known = http_is_sharded(exchange->server) &&
                    members_assign(exchange, address, shard, on_member_added) == NULL;
    if (!is_known) {
        key_value_store_refuse(exchange, 404, "Socket address does not exist in the view");
    }
}

static void on_resharded(struct exchange *exchange, enum tl_err err)
{
    const struct failure *failure = members_failure(exchange, err);
    if (failure == NULL) {
        respond_message(exchange, 200, "Resharding done successfully", SHARD_NONE);
    } else if (err == TL_OK && is_refusal(exchange, "too_few_members")) {
        respond_message(exchange, 400,
                        "Not enough nodes to provide fault-tolerance with the given shard count!",
                        SHARD_NONE);
    } else {
        refuse_change(exchange, err, failure);
    }
}

/* Completes a reshard of a cluster without shards. The leader gives every member a replica by
 * itself, so nothing is left to repair once a quorum has replied. */
static void on_view_of_reshard(struct exchange *exchange, enum tl_err err,
                               struct view_reader *reader)
{
    (void)reader; /* a successful read is all that is needed */
    if (err != TL_OK) {
        key_value_store_fail(exchange, failure_of_err(err));
    } else {
        respond_message(exchange, 200, "Resharding done successfully", SHARD_NONE);
    }
}

static void serve_reshard(struct exchange *exchange)
{
    struct body_field field = {.name = "shard-count"};
    if (!key_value_store_parse_body(exchange, &field, 1)) return;

    uint64_t count = 0;
    if (field.json.count == 0) {
        key_value_store_refuse(exchange, 400, "Shard count is missing");
    } else if (!parse_u64(field.json, &count) || count == 0) {
        key_value_store_refuse(exchange, 400, "Shard count is not valid");
    } else if (http_is_sharded(exchange->server)) {
        members_reshard(exchange, (uint32_t)TL_MIN(count, SHARDS_MAX), on_resharded);
    } else if (count > 1) {
        respond_message(
            exchange, 400,
            "The store was formed without shards: export it and import it into a new one",
            SHARD_NONE);
    } else {
        exchange_view(exchange, on_view_of_reshard);
    }
}

/* ---- routes ---- */

static const struct resource {
    const char *name;
    bool has_id; /* true if a shard id follows the name */
    enum http_method method;
    void (*serve)(struct exchange *exchange);
} resources[] = {
    {"shard-ids", false, METHOD_GET, serve_ids},
    {"node-shard-id", false, METHOD_GET, serve_node},
    {"shard-id-members/", true, METHOD_GET, serve_members},
    {"shard-id-key-count/", true, METHOD_GET, serve_count},
    {"add-member/", true, METHOD_PUT, serve_add_member},
    {"reshard", false, METHOD_PUT, serve_reshard},
};

static const struct resource *resource_of(struct bytes name)
{
    for (size_t i = 0; i < TL_COUNT_OF(resources); i++) {
        size_t count = strlen(resources[i].name);
        if (name.count < count || memcmp(name.data, resources[i].name, count) != 0) continue;
        struct bytes id = bytes_skip(name, count);
        bool is_it = resources[i].has_id ? id.count > 0 && memchr(id.data, '/', id.count) == NULL
                                         : id.count == 0;
        if (is_it) return &resources[i];
    }
    return NULL;
}

void key_value_store_shard_serve(struct exchange *exchange)
{
    struct bytes name = bytes_skip(exchange->path, strlen(PREFIX));
    const struct resource *resource = resource_of(name);
    if (resource == NULL) {
        key_value_store_refuse_path(exchange);
        return;
    }

    bool is_get = exchange->method == METHOD_GET || exchange->method == METHOD_HEAD;
    if (resource->method == METHOD_GET ? !is_get : exchange->method != resource->method) {
        key_value_store_refuse_method(exchange,
                                      resource->method == METHOD_GET ? "GET, HEAD" : "PUT");
        return;
    }

    if (!http_has_cluster(exchange->server)) {
        key_value_store_fail(exchange, failure_of_err(TL_ERR_STARTING));
        return;
    }

    exchange->key = bytes_skip(name, strlen(resource->name));
    exchange->awaits_leader = true;
    resource->serve(exchange);
}
