/* faults.c - /v1/faults and /v1/debug: fault injection, and the node's internal state. Served only
 * with --enable-fault-injection. The responses to faults are lines of text, because users type
 * these requests, and scripts search for the words. */

#include "admin.h"

#include <jansson.h>

#include "../overview/overview.h"
#include "trilith/base/address.h"

#define LINE_BYTES (ADDRESS_BYTES_MAX + 64u)
#define LINE_TYPE "text/plain; charset=utf-8"

static_assert(FAULT_PAUSE_MS_MAX == 60000, "REFUSAL_FAULT_PAUSE names it");
static_assert(FAULT_SLOW_DISK_MS_MAX == 5000, "REFUSAL_FAULT_SLOW names it");

/* The outcome of injecting a fault that a client or a peer has requested. */
struct injection {
    struct http_server *server;
    enum refusal refusal;
    char line[LINE_BYTES]; /* the response text, unless `refusal` is set */
    bool is_fatal;         /* true if the caller must end the process */
};

[[gnu::format(printf, 2, 3)]] static void set_line(struct injection *injection, const char *format,
                                                   ...)
{
    va_list args;
    va_start(args, format);
    /* The name of a known node always fits. */
    (void)vsnprintf(injection->line, sizeof injection->line, format, args);
    va_end(args);
    log_event(LOG_LEVEL_WARN, "fault", "text=\"%s\"", injection->line);
}

static const char *own_address(const struct injection *injection)
{
    return injection->server->options.address;
}

/* ---- links ---- */

/* Parses a node's address or port. json_parse() returns every number as a double. */
static bool parse_name(const json_t *to, char out_name[ADDRESS_BYTES_MAX])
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

static void set_link_line(struct injection *injection, enum fault_link result, const char *name,
                          const char *changed, const char *unchanged)
{
    switch (result) {
    case FAULT_LINK_CHANGED:
        set_line(injection, "%s the link to %s", changed, name);
        return;
    case FAULT_LINK_UNCHANGED:
        set_line(injection, "The link to %s is %s", name, unchanged);
        return;
    case FAULT_LINK_UNKNOWN:
        injection->refusal = REFUSAL_NODE_UNKNOWN;
        return;
    case FAULT_LINK_AMBIGUOUS:
        injection->refusal = REFUSAL_NODE_AMBIGUOUS;
        return;
    case FAULT_LINK_TOO_MANY:
        injection->refusal = REFUSAL_LINKS;
        return;
    }
}

static bool fail_link(struct injection *injection, const json_t *to)
{
    char name[ADDRESS_BYTES_MAX];
    if (!parse_name(to, name)) return false;
    enum fault_link result = fault_break_link(injection->server->pump, name);
    set_link_line(injection, result, name, "Broke", "already broken");
    if (result == FAULT_LINK_CHANGED) {
        observer_record_fault(injection->server, CLUSTER_EVENT_WARNING,
                              "broke the link from %s to %s", own_address(injection), name);
    }
    return true;
}

static enum fault_link restore_link(struct injection *injection, const char *name)
{
    enum fault_link result = fault_fix_link(injection->server->pump, name);
    if (result == FAULT_LINK_CHANGED) {
        observer_record_fault(injection->server, CLUSTER_EVENT_INFO,
                              "restored the link from %s to %s", own_address(injection), name);
    }
    return result;
}

static bool fix_link(struct injection *injection, const json_t *to)
{
    char name[ADDRESS_BYTES_MAX];
    if (!parse_name(to, name)) return false;
    set_link_line(injection, restore_link(injection, name), name, "Fixed", "not broken");
    return true;
}

/* ---- the process and its disk ---- */

/* Pauses the event loop. The response is sent before the loop polls again, and thus before the
 * pause begins. */
static bool pause_loop(struct injection *injection, const json_t *ms)
{
    uint64_t pause_ms;
    if (!admin_parse_number(ms, FAULT_PAUSE_MS_MAX, &pause_ms)) return false;
    fault_pause(injection->server->pump, (uint32_t)pause_ms);
    set_line(injection, "Pausing for %u ms", (unsigned)pause_ms);
    observer_record_fault(injection->server, CLUSTER_EVENT_WARNING, "paused %s for %u ms",
                          own_address(injection), (unsigned)pause_ms);
    return true;
}

static void set_disk_delay(struct injection *injection, uint32_t delay_ms)
{
    if (delay_ms == fault_slow_disk_ms(injection->server->pump)) return;
    fault_slow_disk(injection->server->pump, delay_ms);
    if (delay_ms > 0) {
        observer_record_fault(injection->server, CLUSTER_EVENT_WARNING,
                              "slowed each log flush of %s by %u ms", own_address(injection),
                              (unsigned)delay_ms);
    } else {
        observer_record_fault(injection->server, CLUSTER_EVENT_INFO,
                              "stopped slowing the disk of %s", own_address(injection));
    }
}

static bool slow_disk(struct injection *injection, const json_t *ms)
{
    uint64_t delay_ms;
    if (!admin_parse_number(ms, FAULT_SLOW_DISK_MS_MAX, &delay_ms)) return false;
    set_disk_delay(injection, (uint32_t)delay_ms);
    if (delay_ms > 0) {
        set_line(injection, "Each log flush takes %u ms longer", (unsigned)delay_ms);
    } else {
        set_line(injection, "Log flushes take no longer than they need");
    }
    return true;
}

static void set_disk_full(struct injection *injection, bool is_full)
{
    if (is_full == node_is_disk_full(injection->server->node)) return;
    node_set_disk_full(injection->server->node, is_full);
    observer_record_fault(injection->server, is_full ? CLUSTER_EVENT_WARNING : CLUSTER_EVENT_INFO,
                          "%s a full disk on %s",
                          is_full ? "began to simulate" : "stopped simulating",
                          own_address(injection));
}

static bool full_disk(struct injection *injection, const json_t *on)
{
    if (!json_is_boolean(on)) return false;
    set_disk_full(injection, json_is_true(on));
    set_line(injection, "The file system counts as %s", json_is_true(on) ? "full" : "it is");
    return true;
}

static bool fix_all(struct injection *injection, const json_t *nothing)
{
    (void)nothing;
    const struct member *broken;
    /* Restoring the last link leaves the others in their places. */
    for (uint32_t i = fault_broken_links(injection->server->pump, &broken); i-- > 0;) {
        const struct member member = broken[i];
        (void)restore_link(injection, member.address);
    }
    set_disk_delay(injection, 0);
    set_disk_full(injection, false);
    set_line(injection, "The links and the disk of this node have no injected faults");
    return true;
}

static bool fail_process(struct injection *injection, const json_t *nothing)
{
    (void)nothing;
    set_line(injection, "The process dies");
    injection->is_fatal = true;
    return true;
}

/* ---- /v1/faults ---- */

static const struct fault {
    const char *name;
    const char *argument; /* the name of the body's only field; NULL if there is no body */
    enum refusal refusal; /* the error for an invalid body */
    /* The function that injects the fault; it returns false if the argument is invalid. */
    bool (*inject)(struct injection *injection, const json_t *argument);
} faults[] = {
    {"fail-process", NULL, REFUSAL_BODY, fail_process},
    {"fail-link", "to", REFUSAL_FAULT_NODE, fail_link},
    {"fix-link", "to", REFUSAL_FAULT_NODE, fix_link},
    {"pause", "ms", REFUSAL_FAULT_PAUSE, pause_loop},
    {"slow-disk", "ms", REFUSAL_FAULT_SLOW, slow_disk},
    {"full-disk", "on", REFUSAL_FAULT_FULL, full_disk},
    {"fix-all", NULL, REFUSAL_BODY, fix_all},
};

/* Returns the part of the path that follows the prefix. */
static struct bytes name_of(const struct exchange *exchange, const char *prefix)
{
    size_t count = strlen(prefix);
    return bytes_make(exchange->path.data + count, exchange->path.count - count);
}

static const struct fault *find_fault(struct bytes name)
{
    for (size_t i = 0; i < TL_COUNT_OF(faults); i++) {
        if (text_is(name, faults[i].name)) return &faults[i];
    }
    return NULL;
}

static void inject(struct injection *injection, const struct fault *fault, struct bytes body)
{
    inquirer_outdate(injection->server); /* so that the next overview shows the fault */
    if (fault->argument == NULL) {
        if (body.count > 0 || !fault->inject(injection, NULL)) injection->refusal = fault->refusal;
        return;
    }
    json_t *root = json_parse(body);
    const json_t *argument = json_object_get(root, fault->argument);
    bool is_alone = argument != NULL && json_object_size(root) == 1;
    if (!is_alone || !fault->inject(injection, argument)) injection->refusal = fault->refusal;
    json_decref(root);
}

static void inject_here(struct exchange *exchange, const struct fault *fault)
{
    struct injection injection = {.server = exchange->server};
    inject(&injection, fault, exchange->request.body);
    if (injection.is_fatal) fault_fail_process(exchange->server->pump);
    if (injection.refusal != REFUSAL_NONE) {
        respond_refusal(exchange, injection.refusal);
    } else {
        respond(exchange, 200, bytes_of(LINE_TYPE),
                respond_copy(exchange, bytes_of(injection.line)));
    }
}

/* ---- faults on other members ---- */

/* A reply identifies a refusal by its index in this list, so new entries must be added at the
 * end. */
static const enum refusal passed_refusals[] = {
    REFUSAL_NONE,         REFUSAL_FAULTS_OFF,     REFUSAL_FAULT,      REFUSAL_BODY,
    REFUSAL_FAULT_NODE,   REFUSAL_FAULT_PAUSE,    REFUSAL_FAULT_SLOW, REFUSAL_FAULT_FULL,
    REFUSAL_NODE_UNKNOWN, REFUSAL_NODE_AMBIGUOUS, REFUSAL_LINKS,
};

static void on_fail_timer(uv_timer_t *timer)
{
    struct http_server *server = TL_CAST(http_server, timer->data, HTTP_SERVER_MAGIC);
    fault_fail_process(server->pump);
}

struct buf *faults_reply(struct http_server *server, struct bytes body)
{
    struct reader reader = reader_make(body);
    uint8_t name_bytes = read_u8(&reader);
    const struct fault *fault = find_fault(read_bytes(&reader, name_bytes));

    struct injection injection = {.server = server};
    if (!server->options.has_fault_injection) {
        injection.refusal = REFUSAL_FAULTS_OFF;
    } else if (fault == NULL) {
        injection.refusal = REFUSAL_FAULT;
    } else {
        inject(&injection, fault, read_bytes(&reader, reader_left(&reader)));
    }

    /* A timer ends the process, so that the reply can be sent first. */
    if (injection.is_fatal) {
        int err = uv_timer_start(&server->fail_timer, on_fail_timer, 0, 0);
        TL_ASSERT(err == 0);
    }

    uint8_t number = 0;
    while (passed_refusals[number] != injection.refusal) {
        number++;
        TL_ASSERT(number < TL_COUNT_OF(passed_refusals));
    }
    struct buf *reply = buf_create(1 + strlen(injection.line));
    write_u8(reply, number);
    write_bytes(reply, bytes_of(injection.line));
    return reply;
}

static void on_passed(struct exchange *exchange, const char *address, enum inquiry_end end,
                      struct bytes reply)
{
    static const struct failure no_reply = {
        .status = 504,
        .code = "node_unreachable",
        .message = "that member has not replied, and may have executed the request",
        .is_unknown = true,
    };
    struct reader reader = reader_make(reply);
    uint8_t number = read_u8(&reader);
    struct bytes line = read_bytes(&reader, reader_left(&reader));
    inquirer_outdate(exchange->server);
    if (end == INQUIRY_UNREACHABLE) {
        respond_refusal(exchange, REFUSAL_NODE_UNREACHABLE);
    } else if (reader.failed || number >= TL_COUNT_OF(passed_refusals) || !utf8_is_valid(line)) {
        respond_failure(exchange, &no_reply);
    } else if (number != 0) {
        respond_refusal(exchange, passed_refusals[number]);
    } else {
        /* The killed member loses its own events, so this node records the fault. */
        if (find_fault(name_of(exchange, FAULTS_PREFIX))->inject == fail_process) {
            observer_record_fault(exchange->server, CLUSTER_EVENT_WARNING, "killed %s", address);
        }
        respond_sandbox(exchange);
        respond(exchange, 200, bytes_of(LINE_TYPE), respond_copy(exchange, line));
    }
}

static void pass_on(struct exchange *exchange, const struct fault *fault, struct bytes address)
{
    size_t bytes = 1 + strlen(fault->name) + exchange->request.body.count;
    if (bytes > INQUIRY_BODY_BYTES_MAX) {
        respond_refusal(exchange, REFUSAL_BODY_LARGE);
        return;
    }
    struct text body = text_make(exchange->pool, bytes);
    const uint8_t name_bytes = (uint8_t)strlen(fault->name);
    text_add(&body, bytes_make(&name_bytes, 1));
    text_add_string(&body, fault->name);
    text_add(&body, exchange->request.body);
    inquirer_pass_fault(exchange, address, text_bytes(&body), on_passed);
}

/* ---- the handler ---- */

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
    const struct fault *fault = find_fault(name_of(exchange, FAULTS_PREFIX));
    struct query_param node = {.name = "node"};
    if (fault == NULL) {
        respond_refusal(exchange, REFUSAL_FAULT);
    } else if (exchange->method != METHOD_POST) {
        respond_method(exchange, "POST");
    } else if (!exchange_expect_query(exchange, &node, 1)) {
        return;
    } else if (!node.is_present || text_is(node.value, exchange->server->options.address)) {
        inject_here(exchange, fault);
    } else {
        pass_on(exchange, fault, node.value);
    }
}

/* ---- /v1/debug ---- */

/* Responds with the rows of the local replica, even without a quorum. */
static void print_rows(struct exchange *exchange)
{
    exchange->options.consistency = NODE_LOCAL;
    exchange->options.accepts_rollback = true;
    scan_serve(exchange);
}

static void print_depth(struct exchange *exchange)
{
    if (!exchange_expect_get(exchange, NULL, 0)) return;
    const struct http_server *server = exchange->server;
    struct node_status node;
    struct node_group_status group;
    node_get_status(server->node, &node);
    /* Without a local replica the status is all zeros. */
    (void)describe_group(server, &node, describe_data_group(&node), &group);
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
    if (!exchange_expect_get(exchange, NULL, 0)) return;
    struct node_status node;
    node_get_status(exchange->server->node, &node);
    json_t *root = json_object();
    describe_queues(exchange->server, &node, root, "queues");
    if (node.groups_count > 1) put_writes(root, exchange->server, describe_data_group(&node));
    respond_document(exchange, 200, root);
}

static void print_servers(struct exchange *exchange)
{
    if (!exchange_expect_get(exchange, NULL, 0)) return;
    struct node_status node;
    node_get_status(exchange->server->node, &node);
    json_t *root = json_object();
    json_t *servers = json_put_array(root, "servers");
    for (uint32_t i = 0; i < node.members_count; i++) {
        const struct member *member = &node.members[i];
        json_t *server = json_add_object(servers);
        json_put_string(server, "address", member->address);
        json_put_string(server, "peer_address", member->peer_address);
        json_put_string(server, "role", describe_member_role(&node, i));
        json_put_bool(server, "connected", node.member_is_connected[i]);
    }
    respond_document(exchange, 200, root);
}

static void print_broken_links(struct exchange *exchange)
{
    if (!exchange_expect_get(exchange, NULL, 0)) return;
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
