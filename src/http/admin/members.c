/* members.c - changes of the members and shards.
 *
 * Serves /v1/cluster/members, /v1/cluster/reshard and /v1/cluster/pause-replacement. It also starts
 * the changes of the older APIs, which respond only when a change is complete.
 */

#include "admin.h"

#include "../status/shards.h"

#include <jansson.h>

#include "trilith/base/address.h"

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

    /* This request does not wait, so a removal can be complete only if there was no such member. */
    if (change->kind == NODE_CHANGE_REMOVE && report->is_complete) {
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

    bool is_awaited = change->await_until_ns != 0;
    bool is_in_progress =
        is_awaited ? !report->is_complete : report->is_changed && !change->is_dry_run;
    respond_document(exchange, is_in_progress ? 202 : 200, root);
}

static void on_changed(struct exchange *exchange, enum tl_err err)
{
    if (err != TL_OK) {
        respond_failure(exchange, failure_of_err(err));
    } else {
        respond_report(exchange, exchange->change);
    }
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

static void start(struct exchange *exchange, enum node_change_kind kind, struct bytes text,
                  bool is_dry_run)
{
    struct node_change *change;
    const struct failure *failure = make_change(exchange, kind, text, &change);
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }
    change->is_dry_run = is_dry_run;
    exchange_change(exchange, change, on_changed);
}

const struct failure *members_change(struct exchange *exchange, enum node_change_kind kind,
                                     struct bytes address, exchange_on_changed on_done)
{
    struct node_change *change;
    const struct failure *failure = make_change(exchange, kind, address, &change);
    if (failure != NULL) return failure;
    change->await_until_ns = http_now_ns() + AWAIT_NS;
    exchange_change(exchange, change, on_done);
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
    change->await_until_ns = http_now_ns() + AWAIT_NS;
    exchange_change(exchange, change, on_done);
}

const struct failure *members_assign(struct exchange *exchange, struct bytes address,
                                     uint32_t shard, exchange_on_changed on_done)
{
    struct node_change *change;
    const struct failure *failure = make_change(exchange, NODE_CHANGE_ASSIGN, address, &change);
    if (failure != NULL) return failure;
    change->shards = shard;
    change->await_until_ns = http_now_ns() + AWAIT_NS;
    exchange_change(exchange, change, on_done);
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
    bool is_dry_run = false;
    if (exchange->method != METHOD_POST) {
        respond_method(exchange, "POST");
        return;
    }
    if (!exchange_parse_dry_run(exchange, &is_dry_run)) return;
    json_t *root = NULL;
    struct bytes address;
    if (!parse_body(exchange, &root, &address)) {
        respond_refusal(exchange, REFUSAL_MEMBER);
        return;
    }
    start(exchange, NODE_CHANGE_ADD, address, is_dry_run);
    json_decref(root);
}

void member_serve(struct exchange *exchange)
{
    bool is_dry_run = false;
    if (exchange->method != METHOD_DELETE && exchange->method != METHOD_PUT) {
        respond_method(exchange, "PUT, DELETE");
        return;
    }
    if (!exchange_parse_dry_run(exchange, &is_dry_run)) return;
    const struct failure *failure = exchange_parse_short_key(exchange, PREFIX);
    if (failure == NULL && exchange->request.body.count > 0) {
        failure = failure_of_refusal(REFUSAL_BODY);
    }
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }
    start(exchange, exchange->method == METHOD_PUT ? NODE_CHANGE_KEEP : NODE_CHANGE_REMOVE,
          exchange->key, is_dry_run);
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
    static const char *const names[] = {"dry_run", "wait"};
    bool flags[TL_COUNT_OF(names)];
    if (exchange->method != METHOD_POST) {
        respond_method(exchange, "POST");
        return;
    }

    if (!exchange_expect_flags(exchange, names, flags, TL_COUNT_OF(names))) return;
    uint32_t shards_count = parse_shards_count(exchange);
    if (shards_count == 0) {
        respond_refusal(exchange, REFUSAL_RESHARD);
        return;
    }

    struct node_change *change = make_reshard(exchange, shards_count);
    change->is_dry_run = flags[0];
    if (change->is_dry_run) exchange->audited_action = names[0];
    if (flags[1] && !change->is_dry_run) change->await_until_ns = http_now_ns() + AWAIT_NS;
    exchange_change(exchange, change, on_changed);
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
