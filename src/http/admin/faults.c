/* faults.c - /v1/faults and /v1/debug: fault injection, and the node's internal state. Served only
 * with --enable-fault-injection. The responses to faults are lines of text, because users type
 * these requests, and scripts search for the words. */

#include "admin.h"

#include <jansson.h>

#include "trilith/base/address.h"

#define LINE_BYTES (ADDRESS_BYTES_MAX + 64u)

_Static_assert(FAULT_PAUSE_MS_MAX == 60000, "REFUSAL_FAULT_PAUSE names it");
_Static_assert(FAULT_SLOW_DISK_MS_MAX == 5000, "REFUSAL_FAULT_SLOW names it");

__attribute__((format(printf, 2, 3))) static void respond_line(struct exchange *exchange,
                                                               const char *format, ...)
{
    char line[LINE_BYTES];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(line, sizeof line, format, args); /* the name of a known node always fits */
    va_end(args);
    log_event(LOG_LEVEL_WARN, "fault", "text=\"%s\"", line);
    struct bytes body = respond_copy(exchange, bytes_of(line));
    respond(exchange, 200, bytes_of("text/plain; charset=utf-8"), body);
}

/* ---- links ---- */

/* Parses a node's address or port. json_parse() returns every number as a double. */
static bool take_name(const json_t *to, char out_name[ADDRESS_BYTES_MAX])
{
    double port = json_number_value(to);
    if (json_is_number(to) && port >= 1 && port <= UINT16_MAX) {
        (void)text_format(out_name, ADDRESS_BYTES_MAX, "%u", (unsigned)port);
        return (double)(unsigned)port >= port;
    }
    size_t count = json_string_length(to);
    if (!json_is_string(to) || count == 0 || count >= ADDRESS_BYTES_MAX) return false;
    memcpy(out_name, json_string_value(to), count + 1);
    return strlen(out_name) == count; /* a name cannot contain \u0000 */
}

static void respond_link(struct exchange *exchange, enum fault_link result, const char *name,
                         const char *changed, const char *unchanged)
{
    switch (result) {
    case FAULT_LINK_CHANGED:
        respond_line(exchange, "%s the link to %s", changed, name);
        return;
    case FAULT_LINK_UNCHANGED:
        respond_line(exchange, "The link to %s is %s", name, unchanged);
        return;
    case FAULT_LINK_UNKNOWN:
        respond_refusal(exchange, REFUSAL_NODE_UNKNOWN);
        return;
    case FAULT_LINK_AMBIGUOUS:
        respond_refusal(exchange, REFUSAL_NODE_AMBIGUOUS);
        return;
    case FAULT_LINK_TOO_MANY:
        respond_refusal(exchange, REFUSAL_LINKS);
        return;
    }
}

static bool fail_link(struct exchange *exchange, const json_t *to)
{
    char name[ADDRESS_BYTES_MAX];
    if (!take_name(to, name)) return false;
    enum fault_link result = fault_break_link(exchange->server->pump, name);
    respond_link(exchange, result, name, "Broke", "already broken");
    return true;
}

static bool fix_link(struct exchange *exchange, const json_t *to)
{
    char name[ADDRESS_BYTES_MAX];
    if (!take_name(to, name)) return false;
    enum fault_link result = fault_fix_link(exchange->server->pump, name);
    respond_link(exchange, result, name, "Fixed", "not broken");
    return true;
}

/* ---- the process and its disk ---- */

static bool take_ms(const json_t *ms, uint32_t ms_max, uint32_t *out_ms)
{
    double value = json_number_value(ms);
    if (!json_is_number(ms) || value < 0 || value > ms_max) return false;
    *out_ms = (uint32_t)value;
    return (double)*out_ms >= value;
}

/* The response is sent before the loop polls again, and so before the pause begins. */
static bool pause_loop(struct exchange *exchange, const json_t *ms)
{
    uint32_t pause_ms;
    if (!take_ms(ms, FAULT_PAUSE_MS_MAX, &pause_ms)) return false;
    fault_pause(exchange->server->pump, pause_ms);
    respond_line(exchange, "Pausing for %u ms", (unsigned)pause_ms);
    return true;
}

static bool slow_disk(struct exchange *exchange, const json_t *ms)
{
    uint32_t delay_ms;
    if (!take_ms(ms, FAULT_SLOW_DISK_MS_MAX, &delay_ms)) return false;
    fault_slow_disk(exchange->server->pump, delay_ms);
    if (delay_ms > 0) {
        respond_line(exchange, "Each log flush takes %u ms longer", (unsigned)delay_ms);
    } else {
        respond_line(exchange, "Log flushes take no longer than they need");
    }
    return true;
}

static bool full_disk(struct exchange *exchange, const json_t *on)
{
    if (!json_is_boolean(on)) return false;
    node_set_disk_full(exchange->server->node, json_is_true(on));
    respond_line(exchange, "The file system counts as %s", json_is_true(on) ? "full" : "it is");
    return true;
}

static bool fail_process(struct exchange *exchange, const json_t *nothing)
{
    (void)nothing;
    log_event(LOG_LEVEL_WARN, "fault", "text=\"The process dies\"");
    fault_fail_process(exchange->server->pump);
}

/* ---- /v1/faults ---- */

static const struct fault {
    const char *name;
    const char *argument; /* the body's only field; NULL: the request has no body */
    enum refusal refusal; /* the error for an invalid body */
    bool (*inject)(struct exchange *exchange, const json_t *argument); /* false: invalid argument */
} faults[] = {
    {"fail-process", NULL, REFUSAL_BODY, fail_process},
    {"fail-link", "to", REFUSAL_FAULT_NODE, fail_link},
    {"fix-link", "to", REFUSAL_FAULT_NODE, fix_link},
    {"pause", "ms", REFUSAL_FAULT_PAUSE, pause_loop},
    {"slow-disk", "ms", REFUSAL_FAULT_SLOW, slow_disk},
    {"full-disk", "on", REFUSAL_FAULT_FULL, full_disk},
};

/* Returns the part of the path that follows the prefix. */
static struct bytes name_of(const struct exchange *exchange, const char *prefix)
{
    size_t count = strlen(prefix);
    return bytes_make(exchange->path.data + count, exchange->path.count - count);
}

static void inject(struct exchange *exchange, const struct fault *fault)
{
    if (fault->argument == NULL) {
        if (exchange->request.body.count > 0 || !fault->inject(exchange, NULL)) {
            respond_refusal(exchange, fault->refusal);
        }
        return;
    }
    json_t *root = json_parse(exchange->request.body);
    const json_t *argument = json_object_get(root, fault->argument);
    bool is_alone = argument != NULL && json_object_size(root) == 1;
    if (!is_alone || !fault->inject(exchange, argument)) respond_refusal(exchange, fault->refusal);
    json_decref(root);
}

static bool is_allowed(struct exchange *exchange)
{
    if (!exchange->server->options.has_fault_injection) {
        respond_refusal(exchange, REFUSAL_FAULTS_OFF);
        return false;
    }
    return true;
}

void faults_serve(struct exchange *exchange)
{
    if (!is_allowed(exchange)) return;
    const struct fault *fault = NULL;
    for (size_t i = 0; i < TL_COUNT_OF(faults); i++) {
        if (text_is(name_of(exchange, FAULTS_PREFIX), faults[i].name)) fault = &faults[i];
    }
    if (fault == NULL) {
        respond_refusal(exchange, REFUSAL_FAULT);
    } else if (exchange->method != METHOD_POST) {
        respond_method(exchange, "POST");
    } else if (exchange_take_query(exchange, NULL, 0)) {
        inject(exchange, fault);
    }
}

/* ---- /v1/debug ---- */

/* Prints the rows of this replica, also without a quorum. */
static void print_rows(struct exchange *exchange)
{
    exchange->options.consistency = NODE_LOCAL;
    scan_serve(exchange);
}

static void print_depth(struct exchange *exchange)
{
    if (!exchange_take_get(exchange, NULL, 0)) return;
    const struct http_server *server = exchange->server;
    struct node_status node;
    struct node_group_status group;
    node_get_status(server->node, &node);
    (void)describe_group(server, &node, describe_data_group(&node), &group); /* or all zeros */
    json_t *root = json_object();
    json_put_u64(root, "depth", group.raft.commit);
    json_put_u64(root, "tentative", group.raft.last - group.raft.commit);
    respond_document(exchange, 200, root);
}

static void put_writes(json_t *root, const struct http_server *server, raft_group group)
{
    struct node_waiting_write writes[NODE_WAITING_WRITES_MAX];
    uint32_t count = node_get_waiting_writes(server->node, group, writes);
    json_t *array = json_put_array(root, "writes");
    for (uint32_t i = 0; i < count; i++) {
        const struct node_waiting_write *write = &writes[i];
        json_t *item = json_add_object(array);
        json_put_string(item, "state", write->state);
        json_put_u64(item, "age_ms", write->age_ms);
        json_put_bool(item, "of_peer", write->is_inbound);
        if (write->index != 0) json_put_u64(item, "index", write->index);
        if (write->leader != RAFT_ID_NONE) {
            json_put_string(item, "leader", describe_address(server, write->leader));
        }
    }
}

static void print_queue(struct exchange *exchange)
{
    if (!exchange_take_get(exchange, NULL, 0)) return;
    struct node_status node;
    node_get_status(exchange->server->node, &node);
    json_t *root = json_object();
    describe_queues(exchange->server, &node, root, "queues");
    if (node.groups_count > 1) put_writes(root, exchange->server, describe_data_group(&node));
    respond_document(exchange, 200, root);
}

static void print_servers(struct exchange *exchange)
{
    if (!exchange_take_get(exchange, NULL, 0)) return;
    struct node_status node;
    node_get_status(exchange->server->node, &node);
    json_t *root = json_object();
    json_t *servers = json_put_array(root, "servers");
    for (uint32_t i = 0; i < node.members_count; i++) {
        const struct member *member = &node.members[i];
        json_t *server = json_add_object(servers);
        json_put_string(server, "address", member->address);
        json_put_string(server, "peer_address", member->peer_address);
        json_put_string(server, "role", describe_member_role(node.member_roles[i]));
        json_put_bool(server, "connected", node.member_is_connected[i]);
    }
    respond_document(exchange, 200, root);
}

static void print_broken_links(struct exchange *exchange)
{
    if (!exchange_take_get(exchange, NULL, 0)) return;
    json_t *root = json_object();
    describe_broken_links(exchange->server, root, "broken_links");
    respond_document(exchange, 200, root);
}

static const struct {
    const char *name;
    const char *short_name;
    void (*print)(struct exchange *exchange);
} views[] = {
    {"blockchain", "bc", log_serve},     {"kvstore", "kv", print_rows},
    {"depth", "depth", print_depth},     {"requestQueue", "rq", print_queue},
    {"serverList", "sl", print_servers}, {"brokenLinks", "bl", print_broken_links},
};

void debug_serve(struct exchange *exchange)
{
    if (!is_allowed(exchange)) return;
    struct bytes name = name_of(exchange, DEBUG_PREFIX);
    for (size_t i = 0; i < TL_COUNT_OF(views); i++) {
        if (text_is(name, views[i].name) || text_is(name, views[i].short_name)) {
            views[i].print(exchange);
            return;
        }
    }
    respond_refusal(exchange, REFUSAL_FAULT);
}
