/* leases.c - /v1/leases: grants, renews, shows and revokes leases. */

#include "kv.h"

#define RESPONSE_BYTES 256u
#define KEYS_MAX 1000u /* the most keys listed in one response */

static struct text begin_response(struct exchange *exchange, uint64_t id)
{
    struct text text = respond_make_text(exchange, RESPONSE_BYTES);
    item_add_number(&text, "{\"lease\":\"", id);
    text_add_string(&text, "\"");
    return text;
}

/* ---- commands ---- */

static void on_written(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    const struct failure *failure =
        err != TL_OK ? failure_of_err(err) : failure_of_outcome(result->status);
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }
    const struct lease *lease = exchange->lease;
    bool is_grant = exchange->command_type == COMMAND_GRANT;
    uint64_t number = (uint64_t)result->number;
    struct text text = begin_response(exchange, is_grant ? number : lease->id);
    item_add_number(&text, exchange->command_type == COMMAND_REVOKE ? ",\"deleted\":" : ",\"ttl\":",
                    is_grant ? lease->ttl_s : number);
    text_add_string(&text, "}");
    respond_json(exchange, is_grant ? 201 : 200, &text);
}

static void start_write(struct exchange *exchange, enum command_type type)
{
    struct command command = {.type = type,
                              .is_timed = true,
                              .ttl_s = exchange->lease->ttl_s,
                              .lease = exchange->lease->id};
    exchange->command_type = type;
    exchange_write_in(exchange, NODE_DATA_GROUP, &command, on_written);
}

/* ---- showing a lease ---- */

struct key_list {
    uint64_t id;
    struct bytes after;
    struct text *text;
    uint32_t count;
    struct bytes last;
    bool has_more;
};

static bool on_item(void *context, struct bytes env_key, struct bytes value)
{
    struct key_list *list = context;
    uint64_t id;
    struct bytes key;
    if (!lease_key_parse(env_key, &id, &key) || id != list->id) return false;
    if (value.data == NULL || bytes_equal(key, list->after)) return true;
    list->has_more = list->count == KEYS_MAX;
    if (list->has_more) return false;
    text_add_string(list->text, list->count++ > 0 ? ",{" : "{");
    item_add_key(list->text, key);
    text_add_string(list->text, "}");
    list->last = key;
    return true;
}

static enum tl_err add_keys(struct exchange *exchange, struct view_reader *reader,
                            struct text *text, struct tl_fault *out_fault)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct key_list list = {.id = exchange->lease->id, .after = exchange->key, .text = text};
    text_add_string(text, ",\"keys\":[");
    enum tl_err err = view_walk(reader, lease_key_make(list.id, list.after, space), false, on_item,
                                &list, out_fault);
    text_add_string(text, "]");
    item_add_next(text, list.has_more ? list.last : bytes_make(NULL, 0));
    text_add_string(text, "}");
    return err;
}

static void describe_lease(struct exchange *exchange, struct prefetch *prefetch)
{
    prefetch_add_lease(prefetch, exchange->lease->id, exchange->key, KEYS_MAX + 2, false);
}

static void on_view(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    if (err != TL_OK) {
        respond_failure(exchange, failure_of_err(err));
        return;
    }
    struct lease lease;
    struct tl_fault fault;
    err = scan_get_lease(reader, exchange->lease->id, &lease, &fault);
    if (err == TL_ERR_NOT_FOUND || (err == TL_OK && lease.deadline_us == 0)) {
        respond_failure(exchange, failure_of_outcome(KV_NO_LEASE));
        return;
    }
    if (err == TL_OK && !exchange_is_admin(exchange) &&
        !lease_is_owned_by(&lease, exchange_caller_name(exchange))) {
        respond_failure(exchange, failure_of_outcome(KV_NOT_OWNER));
        return;
    }
    struct text text = begin_response(exchange, exchange->lease->id);
    if (err == TL_OK) {
        uint64_t now_us = node_lease_time_us(exchange->server->node, NODE_DATA_GROUP);
        item_add_number(&text, ",\"ttl\":", lease.ttl_s);
        item_add_number(&text, ",\"remaining\":", ttl_of_deadline(now_us, lease.deadline_us));
        err = add_keys(exchange, reader, &text, &fault);
    }
    if (err == TL_OK) {
        respond_json(exchange, 200, &text);
    } else {
        respond_failure(exchange, failure_of_err(exchange_view_failed(exchange, err, &fault)));
    }
}

/* ---- parsing requests ---- */

/* Parses the parts common to all lease requests, and checks the caller's rights. Responds with an
 * error and returns false if a check fails. */
static bool take_request(struct exchange *exchange, struct query_param *param)
{
    exchange->lease = exchange_alloc(exchange, sizeof *exchange->lease);
    *exchange->lease = (struct lease){.id = 0};
    const struct failure *failure = exchange_parse_query(exchange, param, param != NULL ? 1 : 0);
    if (failure == NULL) failure = exchange_take_options(exchange, NULL);
    if (failure == NULL && exchange->options.condition != CONDITION_NONE) {
        failure = failure_of_refusal(REFUSAL_NO_CONDITION);
    }
    if (failure == NULL && exchange->request.body.count > 0)
        failure = failure_of_refusal(REFUSAL_BODY);
    if (failure == NULL && http_is_sharded(exchange->server)) {
        failure = failure_of_refusal(REFUSAL_SHARDED);
    }
    if (failure != NULL) respond_failure(exchange, failure);
    return failure == NULL && exchange_authorize_leases(exchange);
}

void leases_serve(struct exchange *exchange)
{
    struct query_param ttl = {.name = "ttl"};
    if (exchange->method != METHOD_POST) {
        respond_method(exchange, "POST");
        return;
    }
    if (!take_request(exchange, &ttl)) return;
    if (parse_ttl(ttl.value, &exchange->lease->ttl_s)) {
        start_write(exchange, COMMAND_GRANT);
    } else {
        respond_refusal(exchange, REFUSAL_TTL);
    }
}

void lease_serve(struct exchange *exchange)
{
    struct query_param after = {.name = "after"};
    bool is_get = exchange->method == METHOD_GET;
    if (!is_get && exchange->method != METHOD_POST && exchange->method != METHOD_DELETE) {
        respond_method(exchange, "GET, POST, DELETE");
        return;
    }
    if (!take_request(exchange, is_get ? &after : NULL)) return;
    exchange->key = after.value;
    if (!parse_lease(bytes_skip(exchange->path, strlen(LEASES_PREFIX)), &exchange->lease->id)) {
        respond_refusal(exchange, REFUSAL_LEASE_ID);
    } else if (after.value.count > KEY_BYTES_MAX) {
        respond_refusal(exchange, REFUSAL_KEY_LONG);
    } else if (is_get) {
        exchange_set_prefetch(exchange, describe_lease, true);
        exchange->prefetch.is_required = true;
        exchange_view(exchange, on_view);
    } else {
        start_write(exchange, exchange->method == METHOD_POST ? COMMAND_RENEW : COMMAND_REVOKE);
    }
}
