/* members.c - changes of the members and shards.
 *
 * Serves /v1/cluster/members, drains, reshard and pause-replacement. It also starts the changes of
 * the older APIs, which respond only when a change is complete.
 */

#include "admin.h"

#include "../overview/overview.h"
#include "../status/shards.h"

#include <jansson.h>

#include "trilith/base/address.h"
#include "trilith/encoding/json_reader.h"

#define PREFIX "/v1/cluster/members/"
#define AWAIT_NS 60000000000ull

/* Responds with the report of a change, or with 409 if the change was refused. */
static void respond_report(struct exchange *exchange, const struct node_change *change)
{
    const struct node_change_report *report = &change->report;
    if (report->refusal != NULL && !change->is_dry_run) {
        const struct failure failure = {
            .status = 409, .code = report->refusal_code, .message = report->refusal};
        respond_failure(exchange, &failure);
        return;
    }

    /* The address may be mistyped, so its machine must not be reported as removed. */
    if (report->is_unknown) {
        respond_refusal(exchange, REFUSAL_NO_MEMBER);
        return;
    }

    json_t *root = json_object();
    if (change->kind == NODE_CHANGE_RESHARD) {
        json_put_u64(root, "shards", change->shards);
    } else {
        json_put_string(root, "address", change->address);
    }
    json_put_bool(root, "dry_run", change->is_dry_run);
    json_put_bool(root, "changed", report->is_changed);
    json_put_u64(root, "epoch", report->epoch);
    json_put_i64(root, "can_lose_before", report->can_lose_before);
    json_put_i64(root, "can_lose_after", report->can_lose_after);
    json_put_zone_survival(root, report->zone_survival);
    json_put_u64(root, "bytes_to_move", report->bytes_to_move);
    json_put_string(root, "refused", report->refusal_code);
    json_put_string(root, "reason", report->refusal);

    bool is_in_progress = report->is_changed && !change->is_dry_run && !report->is_complete;
    respond_document(exchange, is_in_progress ? 202 : 200, root);
}

/* ---- the end of a wait ---- */

/* Responds with the present tolerance in place of the planned tolerance. */
static void respond_complete(struct exchange *exchange)
{
    const struct http_server *server = exchange->server;
    struct node_change *change = exchange->change;

    /* A node that has left the groups knows only the plan. */
    bool has_left =
        change->kind == NODE_CHANGE_REMOVE && strcmp(change->address, server->options.address) == 0;
    struct node_tolerance now;
    if (!has_left && node_get_tolerance(server->node, &now))
        change->report.can_lose_after = now.quorum.can_lose;
    respond_report(exchange, change);
}

/* Responds with an error, because a script would take any 2xx status for completion. */
static void respond_incomplete(struct exchange *exchange)
{
    if (exchange->change->kind == NODE_CHANGE_DRAIN) {
        admin_respond_in_progress(exchange, exchange->change->address, "may still lead");
        return;
    }

    struct node_obstacle obstacles[CLUSTER_MEMBERS_MAX];
    if (node_get_obstacles(exchange->server->node, obstacles) > 0) {
        admin_respond_in_progress(exchange, obstacles[0].member->address,
                                  obstacles[0].is_down ? "is down" : "lacks free space");
        return;
    }

    struct node_status node;
    node_get_status(exchange->server->node, &node);
    const char *down = NULL;
    for (uint32_t i = 0; i < node.members_count; i++) {
        bool is_needed = (!node.member_is_demoted[i] && !node.member_is_replaced[i]) ||
                         strcmp(node.members[i].address, exchange->change->address) == 0;
        if (is_needed && !describe_is_live(&node, i)) down = node.members[i].address;
    }
    admin_respond_in_progress(exchange, down, "is down");
}

/* Moves the reader to a field of its next value. Returns false if there is no such field. */
static bool seek_field(struct json_reader *reader, const char *name)
{
    if (json_reader_kind(reader) != JSON_KIND_OBJECT) return false;
    for (json_reader_enter(reader); json_reader_more(reader); json_reader_skip(reader)) {
        if (json_string_is(json_reader_name(reader), name)) return true;
    }
    return false;
}

static bool is_reported_ready(const struct round *round, const char *address)
{
    for (uint32_t i = 0; i < round->respondents_count; i++) {
        const struct respondent *respondent = &round->respondents[i];
        if (strcmp(respondent->address, address) != 0) continue;
        if (!respondent_is_reachable(round, respondent)) return false;
        struct json_reader reader = json_reader_make(buf_bytes(respondent->reply));
        return seek_field(&reader, "status") && seek_field(&reader, "ready") &&
               text_is(json_reader_value(&reader), "true");
    }
    return false;
}

/* Returns whether a member that is not leaving has the address. */
static bool is_staying(const struct http_server *server, const char *address)
{
    struct node_status node;
    node_get_status(server->node, &node);
    for (uint32_t i = 0; i < node.members_count; i++) {
        if (node.member_roles[i] == MEMBER_LEAVING) continue;
        if (strcmp(node.members[i].address, address) == 0) return true;
    }
    return false;
}

static void await_ready(struct exchange *exchange);

static void on_reports(struct exchange *exchange, struct round *round, const void *context)
{
    static const struct failure undone = {409, "undone", "the member has been removed", false};
    const struct node_change *change = context;
    if (!is_staying(exchange->server, change->address)) {
        respond_failure(exchange, &undone);
    } else if (is_reported_ready(round, change->address)) {
        respond_complete(exchange);
    } else if (clock_boottime_ns() < change->await_until_ns &&
               exchange->server->state == SERVER_OPEN) {
        exchange_sleep(exchange, await_ready);
    } else {
        admin_respond_in_progress(exchange, change->address, "is not ready");
    }
}

/* Waits until the added or kept member is ready, which only that member knows. */
static void await_ready(struct exchange *exchange)
{
    inquirer_ask(exchange, INQUIRY_REPORT, 0, on_reports, exchange->change);
}

static void on_changed(struct exchange *exchange, enum tl_err err)
{
    const struct node_change *change = exchange->change;
    if (err != TL_OK) {
        respond_failure(exchange, failure_of_err(err));
    } else if (change->await_until_ns == 0 || change->report.refusal != NULL) {
        respond_report(exchange, change);
    } else if (!change->report.is_complete) {
        respond_incomplete(exchange);
    } else if (change->kind == NODE_CHANGE_ADD || change->kind == NODE_CHANGE_KEEP) {
        await_ready(exchange);
    } else {
        respond_complete(exchange);
    }
}

/* ---- starting a change ---- */

/* Starts a change of /v1 with the options in the request's query. */
static void start_with_query(struct exchange *exchange, struct node_change *change)
{
    if (!admin_parse_wait(exchange, &change->is_dry_run, &change->await_until_ns)) return;
    /* Abandoned waits must not use up NODE_CHANGES_MAX. */
    exchange->is_unlimited = change->await_until_ns != 0;
    exchange_change(exchange, change, on_changed);
}

static void start_for_older_api(struct exchange *exchange, struct node_change *change,
                                exchange_on_changed on_done)
{
    change->is_older_api = true;
    change->await_until_ns = clock_boottime_ns() + AWAIT_NS;
    exchange_change(exchange, change, on_done);
}

/* Creates a change for the node that `text` names, in the form of --view. Returns the error if the
 * address is invalid, otherwise NULL. */
static const struct failure *make_change(struct exchange *exchange, enum node_change_kind kind,
                                         struct bytes text, struct node_change **out_change)
{
    struct node_change *change = exchange_alloc(exchange, sizeof *change);
    memset(change, 0, sizeof *change);
    change->kind = kind;
    *out_change = change;
    if (address_parse_node(text, change->address, change->peer_address, ADDRESS_BYTES_MAX) !=
        TL_OK) {
        return failure_of_refusal(REFUSAL_ADDRESS);
    }
    bool lacks_port = kind == NODE_CHANGE_ADD && change->peer_address[0] == '\0';
    return lacks_port ? failure_of_refusal(REFUSAL_PEER_PORT) : NULL;
}

static void start(struct exchange *exchange, enum node_change_kind kind, struct bytes text)
{
    struct node_change *change;
    const struct failure *failure = make_change(exchange, kind, text, &change);
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }
    start_with_query(exchange, change);
}

const struct failure *members_change(struct exchange *exchange, enum node_change_kind kind,
                                     struct bytes address, exchange_on_changed on_done)
{
    struct node_change *change;
    const struct failure *failure = make_change(exchange, kind, address, &change);
    if (failure != NULL) return failure;
    start_for_older_api(exchange, change, on_done);
    return NULL;
}

static struct node_change *make_reshard(struct exchange *exchange, uint32_t shards_count)
{
    struct node_change *change = exchange_alloc(exchange, sizeof *change);
    memset(change, 0, sizeof *change);
    change->kind = NODE_CHANGE_RESHARD;
    change->shards = shards_count;
    return change;
}

void members_reshard(struct exchange *exchange, uint32_t shards_count, exchange_on_changed on_done)
{
    struct node_change *change = make_reshard(exchange, shards_count);
    start_for_older_api(exchange, change, on_done);
}

const struct failure *members_assign(struct exchange *exchange, struct bytes address,
                                     uint32_t shard, exchange_on_changed on_done)
{
    struct node_change *change;
    const struct failure *failure = make_change(exchange, NODE_CHANGE_ASSIGN, address, &change);
    if (failure != NULL) return failure;
    change->shards = shard;
    start_for_older_api(exchange, change, on_done);
    return NULL;
}

const struct failure *members_failure(struct exchange *exchange, enum tl_err err)
{
    static const struct failure under_way = {503, "under_way", "Still under way", true};
    if (err != TL_OK) return failure_of_err(err);
    const struct node_change_report *report = &exchange->change->report;
    if (report->refusal == NULL) return report->is_complete ? NULL : &under_way;
    struct failure *refusal = exchange_alloc(exchange, sizeof *refusal);
    *refusal = (struct failure){
        .status = strcmp(report->refusal_code, MEMBERS_NODE_UNREACHABLE) == 0 ? 503 : 409,
        .code = report->refusal_code,
        .message = report->refusal,
    };
    return refusal;
}

static bool parse_body(struct exchange *exchange, json_t **out_root, struct bytes *out_address)
{
    json_t *root = json_parse(exchange->request.body);
    const json_t *address = json_object_get(root, "address");
    if (!json_is_string(address) || json_object_size(root) != 1) {
        json_decref(root);
        return false;
    }
    *out_root = root;
    *out_address = bytes_make(json_string_value(address), json_string_length(address));
    return true;
}

void members_serve(struct exchange *exchange)
{
    if (!exchange_expect_post(exchange)) return;
    json_t *root = NULL;
    struct bytes address;
    if (!parse_body(exchange, &root, &address)) {
        respond_refusal(exchange, REFUSAL_MEMBER);
        return;
    }
    start(exchange, NODE_CHANGE_ADD, address);
    json_decref(root);
}

/* Serves a path that ends with an address, where PUT and DELETE start opposite changes. */
static void serve_address(struct exchange *exchange, const char *prefix,
                          enum node_change_kind put_kind, enum node_change_kind delete_kind)
{
    if (exchange->method != METHOD_DELETE && exchange->method != METHOD_PUT) {
        respond_method(exchange, "PUT, DELETE");
        return;
    }
    const struct failure *failure = exchange_parse_short_key(exchange, prefix);
    if (failure == NULL && exchange->request.body.count > 0) {
        failure = failure_of_refusal(REFUSAL_BODY);
    }
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }
    start(exchange, exchange->method == METHOD_PUT ? put_kind : delete_kind, exchange->key);
}

void member_serve(struct exchange *exchange)
{
    serve_address(exchange, PREFIX, NODE_CHANGE_KEEP, NODE_CHANGE_REMOVE);
}

void drain_serve(struct exchange *exchange)
{
    serve_address(exchange, "/v1/cluster/drains/", NODE_CHANGE_DRAIN, NODE_CHANGE_UNDRAIN);
}

/* ---- POST /v1/cluster/reshard ---- */

/* Returns n from the body {"shards": n}, or 0 if the body is invalid. json_parse() returns every
 * number as a double. */
static uint32_t parse_shards_count(struct exchange *exchange)
{
    json_t *root = json_parse(exchange->request.body);
    const json_t *shards = json_object_get(root, "shards");
    double number = json_is_number(shards) ? json_number_value(shards) : 0;
    bool is_valid = json_object_size(root) == 1 && number >= 1 && number <= SHARDS_MAX;
    uint32_t count = is_valid ? (uint32_t)number : 0;
    json_decref(root);
    return (double)count < number ? 0 : count;
}

void reshard_serve(struct exchange *exchange)
{
    if (!exchange_expect_post(exchange)) return;

    uint32_t shards_count = parse_shards_count(exchange);
    if (shards_count == 0) {
        respond_refusal(exchange, REFUSAL_RESHARD);
        return;
    }

    start_with_query(exchange, make_reshard(exchange, shards_count));
}

/* ---- POST /v1/cluster/pause-replacement ---- */

static void on_paused(struct exchange *exchange, enum tl_err err)
{
    if (err != TL_OK || exchange->change->report.refusal != NULL) {
        on_changed(exchange, err);
        return;
    }
    json_t *root = json_object();
    json_put_u64(root, "seconds", exchange->change->pause_s);
    json_put_u64(root, "epoch", exchange->change->report.epoch);
    respond_document(exchange, 200, root);
}

void pause_replacement_serve(struct exchange *exchange)
{
    if (!admin_expect_post(exchange)) return;
    json_t *root = json_parse(exchange->request.body);
    uint64_t seconds = 0;
    bool is_valid =
        json_object_size(root) == 1 &&
        admin_parse_number(json_object_get(root, "seconds"), NODE_PAUSE_S_MAX, &seconds);
    json_decref(root);
    if (!is_valid) {
        respond_refusal(exchange, REFUSAL_PAUSE);
        return;
    }
    struct node_change *change = exchange_alloc(exchange, sizeof *change);
    *change = (struct node_change){.kind = NODE_CHANGE_PAUSE, .pause_s = (uint32_t)seconds};
    exchange_change(exchange, change, on_paused);
}
