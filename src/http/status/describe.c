/* describe.c - describes the node's status as JSON. Status pages need not be fast. */

#include "status.h"

#include <jansson.h>

#define DOCUMENT_BYTES 4096u /* the initial capacity of a response */

const char *describe_address(const struct http_server *server, raft_id id)
{
    if (id == RAFT_ID_NONE) return NULL;
    const struct member *member = node_member(server->node, id);
    return member != NULL ? member->address : NULL;
}

static uint32_t find_address(const char *const *addresses, uint32_t count, const char *address)
{
    uint32_t at = 0;
    while (at < count && strcmp(addresses[at], address) != 0) at++;
    return at;
}

uint32_t describe_view(const struct http_server *server, const struct node_status *status,
                       const char *out_addresses[CLUSTER_MEMBERS_MAX])
{
    /* While a node with a wiped disk is being replaced by its new store, two members have the same
     * address. The address is listed once, at the first member's position, if either is up. */
    bool is_up[CLUSTER_MEMBERS_MAX] = {};
    uint32_t count = 0;
    for (uint32_t i = 0; i < status->members_count; i++) {
        if (status->member_roles[i] == MEMBER_LEAVING) continue;
        const char *address = status->members[i].address;
        uint32_t at = find_address(out_addresses, count, address);
        if (at == count) out_addresses[count++] = address;
        is_up[at] = is_up[at] || status->member_is_up[i];
    }
    uint32_t up_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (is_up[i]) out_addresses[up_count++] = out_addresses[i];
    }
    if (status->members_count == 0) out_addresses[up_count++] = server->options.address;
    return up_count;
}

bool describe_group(const struct http_server *server, const struct node_status *node,
                    raft_group group, struct node_group_status *out_status)
{
    for (uint32_t i = 0; i < node->groups_count; i++) {
        if (node->groups[i] != group) continue;
        node_get_group_status(server->node, group, out_status);
        return true;
    }
    memset(out_status, 0, sizeof *out_status);
    out_status->group = group;
    return false;
}

raft_group describe_data_group(const struct node_status *node)
{
    /* The groups are ordered by number, and group 0 is one of them. */
    return node->groups_count > 1 ? node->groups[1] : NODE_DATA_GROUP;
}

bool describe_is_live(const struct node_status *node, uint32_t at)
{
    return node->member_is_connected[at] && node->member_is_up[at];
}

const char *describe_role(enum raft_role role)
{
    switch (role) {
    case RAFT_FOLLOWER:
        return "follower";
    case RAFT_PRECANDIDATE:
        return "precandidate";
    case RAFT_CANDIDATE:
        return "candidate";
    case RAFT_LEADER:
        return "leader";
    }
    return "unknown";
}

bool describe_is_large(const struct node_status *node)
{
    return node->members_count > RAFT_MEMBERS_MAX;
}

const char *describe_member_role(const struct node_status *node, uint32_t at)
{
    switch (node->member_roles[at]) {
    case MEMBER_SUCCESSOR:
        return "learner";
    case MEMBER_ACTIVE:
        return node->members[at].is_non_voting ? "non_voter" : "voter";
    case MEMBER_LEAVING:
        return "leaving";
    }
    return "unknown";
}

const char *describe_space(enum tl_err lack)
{
    return lack == TL_OK ? "ok" : failure_of_err(lack)->code;
}

const char *describe_stage(enum node_stage stage)
{
    switch (stage) {
    case NODE_STAGE_BOOTSTRAP:
        return "bootstrap";
    case NODE_STAGE_REPLAY:
        return "replay";
    case NODE_STAGE_RUNNING:
        return "running";
    case NODE_STAGE_STOPPING:
        return "stopping";
    }
    return "unknown";
}

const char *describe_security_warning(const struct http_server *server,
                                      const struct node_status *node)
{
    if (node->stage == NODE_STAGE_BOOTSTRAP && pump_get_metrics(server->pump)->secret_count > 0) {
        return "connections with peers have failed because of the secret; all nodes need the same "
               "--secret-file";
    }
    const struct credentials *credentials = server->options.credentials;
    if (credentials == NULL || !credentials_status(credentials)->lacks_certificate) return NULL;
    return "--tls-cert is expired, not valid yet or unusable, so clients may be unable to "
           "connect; see reload_failed in the log";
}

/* Sets a member of an object, and takes ownership of `value`. Names are literals, and values are
 * built from numbers and checked text, so jansson can only fail because of a bug or a lack of
 * memory. Both end the process. */
static void put(json_t *object, const char *name, json_t *value)
{
    int err = json_object_set_new(object, name, value);
    TL_ASSERT(err == 0);
}

void json_put_u64(struct json_t *object, const char *name, uint64_t value)
{
    put(object, name, json_integer((json_int_t)TL_MIN(value, (uint64_t)INT64_MAX)));
}

void json_put_i64(struct json_t *object, const char *name, int64_t value)
{
    put(object, name, json_integer((json_int_t)value));
}

void json_put_bool(struct json_t *object, const char *name, bool value)
{
    put(object, name, json_boolean(value));
}

/* A string that is not UTF-8 becomes null. That can happen with addresses, which come from the
 * operator and from peers. */
void json_put_string(struct json_t *object, const char *name, const char *value)
{
    json_t *string = value != NULL ? json_string(value) : NULL;
    put(object, name, string != NULL ? string : json_null());
}

void json_put_groups(json_t *object, const char *name, uint64_t groups)
{
    json_t *array = json_put_array(object, name);
    for (raft_group group = 0; group < NODE_GROUPS_MAX; group++) {
        if ((groups >> group & 1) == 0) continue;
        int err = json_array_append_new(array, json_integer(group));
        TL_ASSERT(err == 0);
    }
}

void json_put_zone_survival(struct json_t *object, enum node_zone_survival survival)
{
    put(object, "survives_zone_loss",
        survival == NODE_ZONES_NONE ? json_null() : json_boolean(survival == NODE_ZONES_SURVIVED));
}

void json_put_shard(struct json_t *object, uint32_t shard)
{
    put(object, "shard", shard != 0 ? json_integer(shard) : json_null());
}

void json_put_hash(struct json_t *object, const char *name, struct hash128 value)
{
    char text[HASH_TEXT_BYTES];
    hash_format(value, text);
    json_put_string(object, name, text);
}

void json_put_store_id(struct json_t *object, const char *name, const struct store_id *id)
{
    char text[HASH_TEXT_BYTES];
    store_id_format(id, text);
    json_put_string(object, name, text);
}

struct json_t *json_put_object(struct json_t *object, const char *name)
{
    json_t *inner = json_object_get(object, name);
    if (inner == NULL) {
        inner = json_object();
        put(object, name, inner);
    }
    return inner;
}

struct json_t *json_put_array(struct json_t *object, const char *name)
{
    json_t *inner = json_array();
    put(object, name, inner);
    return inner;
}

void json_put_addresses(struct json_t *object, const char *name, const struct http_server *server,
                        const raft_id *ids, uint32_t ids_count)
{
    json_t *array = json_put_array(object, name);
    for (uint32_t i = 0; i < ids_count; i++) {
        const char *address = describe_address(server, ids[i]);
        json_t *item = address != NULL ? json_string(address) : NULL;
        int err = json_array_append_new(array, item != NULL ? item : json_null());
        TL_ASSERT(err == 0);
    }
}

const char *describe_digests(enum node_digests digests)
{
    switch (digests) {
    case NODE_DIGESTS_AGREE:
        return "agree";
    case NODE_DIGESTS_DIFFER:
        return "differ";
    case NODE_DIGESTS_DIVERGED:
        return "diverged";
    }
    return "unknown";
}

void json_put_digests(struct json_t *group, const struct http_server *server,
                      const struct node_group_status *status)
{
    json_put_string(group, "digests", describe_digests(status->digests));
    if (status->digests == NODE_DIGESTS_AGREE) return;
    json_put_u64(group, "differs_at", status->differs_at);
    json_put_addresses(group, "differing", server, status->differing, status->differing_count);
}

struct json_t *json_add_object(struct json_t *array)
{
    json_t *inner = json_object();
    int err = json_array_append_new(array, inner);
    TL_ASSERT(err == 0);
    return inner;
}

void describe_broken_links(const struct http_server *server, struct json_t *root, const char *name)
{
    const struct member *members;
    uint32_t count = fault_broken_links(server->pump, &members);
    json_t *array = json_put_array(root, name);
    for (uint32_t i = 0; i < count; i++) {
        json_t *address = json_string(members[i].address);
        int err = json_array_append_new(array, address != NULL ? address : json_null());
        TL_ASSERT(err == 0);
    }
}

void describe_queues(const struct http_server *server, const struct node_status *node,
                     struct json_t *root, const char *name)
{
    json_t *queues = json_put_object(root, name);
    json_put_u64(queues, "requests", node->requests_waiting_count);
    json_put_u64(queues, "requests_max", NODE_REQUESTS_MAX);
    json_put_u64(queues, "request_bytes", node->request_bytes_waiting);
    json_put_u64(queues, "request_bytes_max", NODE_REQUEST_BYTES_MAX);
    json_put_u64(queues, "log_batches", pump_get_metrics(server->pump)->log_queue_depth);
    json_put_u64(queues, "connections", server->connections_count);
}

void json_put_read_only(struct json_t *group, const struct group_state *state)
{
    char message[READ_ONLY_MESSAGE_BYTES_MAX + 1] = {};
    memcpy(message, state->message, state->message_bytes);
    json_put_string(group, "read_only", state->is_read_only ? message : NULL);
}

void json_put_tentative(struct json_t *root, const struct http_server *server,
                        const struct node_status *node)
{
    const struct node_metrics *metrics = node_get_metrics(server->node);
    json_t *tentative = json_put_object(root, "tentative");
    json_put_bool(tentative, "enabled", node->has_tentative_writes);
    json_put_u64(tentative, "writes", node->tentative_count);
    json_put_u64(tentative, "bytes", node->tentative_bytes);
    json_put_u64(tentative, "committed", metrics->tentative_committed_count);
    json_put_u64(tentative, "dropped", metrics->tentative_dropped_count);
}

void describe_transfers(const struct http_server *server, struct json_t *root)
{
    struct node_transfer_status transfers[NODE_TRANSFERS_MAX];
    uint32_t count = node_get_transfers(server->node, transfers);

    json_t *array = json_put_array(root, "transfers");
    for (uint32_t i = 0; i < count; i++) {
        const struct node_transfer_status *transfer = &transfers[i];
        json_t *item = json_add_object(array);
        json_put_u64(item, "group", transfer->group);
        json_put_string(item, transfer->is_outgoing ? "to" : "from",
                        describe_address(server, transfer->peer));
        json_put_string(item, "stage", transfer->stage);
        json_put_u64(item, "index", transfer->index);
        json_put_u64(item, "rows", transfer->rows);
        json_put_u64(item, "bytes_done", transfer->bytes_done);
        json_put_u64(item, "bytes", transfer->bytes);
        if (transfer->is_outgoing) json_put_u64(item, "bytes_per_s", transfer->bytes_per_s);
        json_put_u64(item, "age_ms", transfer->age_ms);
    }
}

static int add_dumped(const char *data, size_t count, void *context)
{
    struct text *text = context;
    text_add(text, bytes_make(data, count));
    return text->is_refused ? -1 : 0;
}

void text_add_document(struct text *text, const struct json_t *json)
{
    int err = json_dump_callback(json, add_dumped, text, JSON_COMPACT);
    TL_ASSERT(err == 0 || text->is_refused);
}

/* The response to a change is never refused for lack of memory, because 429 would mean that nothing
 * was executed. */
void respond_document(struct exchange *exchange, int status, struct json_t *json)
{
    bool is_read = exchange->method == METHOD_GET || exchange->method == METHOD_HEAD;
    struct text text = is_read ? respond_make_text(exchange, DOCUMENT_BYTES)
                               : text_make(exchange->pool, DOCUMENT_BYTES);
    int err = json_dump_callback(json, add_dumped, &text, JSON_INDENT(2));
    TL_ASSERT(err == 0 || text.is_refused);
    json_decref(json);
    respond_json(exchange, status, &text);
}
