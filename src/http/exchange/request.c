/* request.c - parses the query, the key and the headers of a request. */

#include "exchange.h"

#define MESSAGE_BYTES 192u

static struct text begin_message(struct exchange *exchange, struct bytes param)
{
    struct text message = text_make(exchange->pool, MESSAGE_BYTES);
    text_add_string(&message, "the query parameter ");
    text_add_name(&message, param);
    return message;
}

static const struct failure *end_message(struct exchange *exchange, struct text *message)
{
    text_add(message, bytes_make("", 1));
    struct failure *failure = exchange_alloc(exchange, sizeof *failure);
    *failure = *failure_of_refusal(REFUSAL_QUERY);
    failure->message = message->data;
    return failure;
}

const struct failure *exchange_wrong_param(struct exchange *exchange, const char *name,
                                           const char *expected)
{
    struct text message = begin_message(exchange, bytes_of(name));
    text_printf(&message, " must be %s", expected);
    return end_message(exchange, &message);
}

const struct failure *exchange_parse_query(struct exchange *exchange, struct query_param *params,
                                           size_t params_count)
{
    if (exchange->query.count == 0) return NULL;

    uint8_t *scratch = exchange_alloc(exchange, exchange->query.count);
    struct bytes wrong;
    enum query_error error = query_parse(exchange->query, scratch, params, params_count, &wrong);
    if (error == QUERY_OK) return NULL;
    if (wrong.count == 0) return failure_of_refusal(REFUSAL_QUERY);

    struct text message = begin_message(exchange, wrong);
    if (error == QUERY_REPEATED) {
        text_add_string(&message, " must not be repeated");
    } else if (error == QUERY_ESCAPE) {
        text_add_string(&message, " has a % that is not followed by two hex digits");
    } else {
        text_add_string(&message, " is unknown; this request accepts ");
        if (params_count == 0) text_add_string(&message, "no parameters");
        for (size_t i = 0; i < params_count; i++) {
            text_printf(&message, "%s%s", i > 0 ? ", " : "", params[i].name);
        }
        bool asks_for_range =
            text_is(wrong, "prefix") || text_is(wrong, "recursive") || text_is(wrong, "recurse");
        if (asks_for_range && exchange->family == FAMILY_KV) {
            text_add_string(&message, "; for all keys with a prefix, use /v1/kv?prefix=PREFIX");
        }
    }
    return end_message(exchange, &message);
}

bool exchange_expect_query(struct exchange *exchange, struct query_param *params,
                           size_t params_count)
{
    const struct failure *failure = exchange_parse_query(exchange, params, params_count);
    if (failure != NULL) respond_failure(exchange, failure);
    return failure == NULL;
}

bool exchange_parse_flag(struct exchange *exchange, const struct query_param *param, bool *out_flag)
{
    *out_flag = param->is_present && text_is(param->value, "1");
    if (!param->is_present || *out_flag || text_is(param->value, "0")) return true;
    respond_failure(exchange, exchange_wrong_param(exchange, param->name, "0 or 1"));
    return false;
}

bool exchange_parse_number(struct exchange *exchange, const struct query_param *param, uint64_t min,
                           uint64_t max, const char *expected, uint64_t *value)
{
    if (!param->is_present || parse_u64_between(param->value, min, max, value)) return true;
    respond_failure(exchange, exchange_wrong_param(exchange, param->name, expected));
    return false;
}

bool exchange_parse_dry_run(struct exchange *exchange, bool *out_is_dry_run)
{
    struct query_param param = {.name = "dry_run"};
    if (!exchange_expect_query(exchange, &param, 1)) return false;
    if (!exchange_parse_flag(exchange, &param, out_is_dry_run)) return false;
    if (*out_is_dry_run) exchange->audited_action = param.name;
    return true;
}

bool exchange_expect_get(struct exchange *exchange, struct query_param *params, size_t params_count)
{
    if (exchange->method != METHOD_GET && exchange->method != METHOD_HEAD) {
        respond_method(exchange, "GET, HEAD");
        return false;
    }
    return exchange_expect_query(exchange, params, params_count);
}

const struct failure *http_check_key_bytes(size_t key_bytes)
{
    return key_bytes > KEY_BYTES_MAX ? failure_of_refusal(REFUSAL_KEY_LONG) : NULL;
}

static const struct failure *parse_key(struct exchange *exchange, const char *prefix, bool is_short)
{
    size_t prefix_bytes = strlen(prefix);
    TL_ASSERT(exchange->path.count >= prefix_bytes);
    struct bytes raw =
        bytes_make(exchange->path.data + prefix_bytes, exchange->path.count - prefix_bytes);
    if (raw.count == 0) return failure_of_refusal(REFUSAL_KEY_EMPTY);
    uint8_t *key = exchange_alloc(exchange, raw.count);
    size_t key_bytes;
    if (!percent_decode(raw, key, &key_bytes)) return failure_of_refusal(REFUSAL_ESCAPE);
    if (is_short && key_bytes > SHORT_KEY_BYTES_MAX)
        return failure_of_refusal(REFUSAL_SHORT_KEY_LONG);
    const struct failure *failure = http_check_key_bytes(key_bytes);
    if (failure == NULL) exchange->key = bytes_make(key, key_bytes);
    return failure;
}

const struct failure *exchange_parse_key(struct exchange *exchange, const char *prefix)
{
    return parse_key(exchange, prefix, false);
}

const struct failure *exchange_parse_short_key(struct exchange *exchange, const char *prefix)
{
    return parse_key(exchange, prefix, true);
}

static const struct failure *parse_consistency_option(struct request_options *options,
                                                      struct bytes value)
{
    if (options->has_consistency || !parse_consistency(value, &options->consistency)) {
        return failure_of_refusal(REFUSAL_CONSISTENCY);
    }
    options->has_consistency = true;
    return NULL;
}

static const struct failure *parse_if_match(struct request_options *options, struct bytes value)
{
    if (options->condition != CONDITION_NONE) return failure_of_refusal(REFUSAL_CONDITION);
    if (text_is(value, "*")) {
        options->condition = CONDITION_EXISTS;
        return NULL;
    }
    if (!parse_etag(value, &options->condition_revision)) {
        return failure_of_refusal(REFUSAL_CONDITION);
    }
    /* A 412 reports the revision 0 for an absent key, and a client may send that back. */
    options->condition = options->condition_revision != 0 ? CONDITION_REVISION : CONDITION_ABSENT;
    return NULL;
}

static const struct failure *parse_if_none_match(struct request_options *options,
                                                 struct bytes value)
{
    if (options->condition != CONDITION_NONE || !text_is(value, "*")) {
        return failure_of_refusal(REFUSAL_CONDITION);
    }
    options->condition = CONDITION_ABSENT;
    return NULL;
}

static const struct failure *parse_idempotency_key(struct exchange *exchange, struct bytes value)
{
    struct request_options *options = &exchange->options;
    if (options->has_idempotency_key || value.count == 0 ||
        value.count > IDEMPOTENCY_KEY_BYTES_MAX) {
        return failure_of_refusal(REFUSAL_IDEMPOTENCY_KEY);
    }
    options->has_idempotency_key = true;
    options->idempotency_key = exchange_hash_idempotency_key(exchange, value);
    return NULL;
}

static const struct failure *parse_sequence(struct request_options *options, struct bytes value)
{
    bool is_valid = options->sequence == 0 && parse_u64(value, &options->sequence) &&
                    options->sequence >= 1 && options->sequence <= SEQUENCE_MAX;
    return is_valid ? NULL : failure_of_refusal(REFUSAL_SEQUENCE);
}

static const struct failure *parse_nonce(struct request_options *options, struct bytes value)
{
    bool is_valid = options->nonce == 0 && parse_u64(value, &options->nonce) &&
                    options->nonce >= 1 && options->nonce <= INT64_MAX;
    return is_valid ? NULL : failure_of_refusal(REFUSAL_NONCE);
}

/* Parses the causal token. The node later checks whether it is ahead of the cluster's time. */
static const struct failure *parse_causal_token(struct request_options *options, struct bytes value)
{
    if (options->has_token || !parse_u64(value, &options->causal_token_us)) {
        return failure_of_refusal(REFUSAL_TOKEN);
    }
    options->has_token = true;
    return NULL;
}

static const struct failure *parse_content_type(struct request_options *options, struct bytes value)
{
    if (options->has_content_type || value.count > CONTENT_TYPE_BYTES_MAX ||
        !media_type_is_valid(value)) {
        return failure_of_refusal(REFUSAL_CONTENT_TYPE);
    }
    options->has_content_type = true;
    options->content_type = value;
    return NULL;
}

static const struct failure *parse_field(struct exchange *exchange, const struct http_field *field)
{
    struct request_options *options = &exchange->options;
    struct bytes name = field->name;
    struct bytes value = text_trim(field->value);
    if (text_is(name, "trilith-consistency")) return parse_consistency_option(options, value);
    if (text_is(name, "trilith-causal-token")) return parse_causal_token(options, value);
    if (text_is(name, "idempotency-key")) return parse_idempotency_key(exchange, value);
    if (text_is(name, "trilith-sequence")) return parse_sequence(options, value);
    if (text_is(name, "trilith-nonce")) return parse_nonce(options, value);
    if (!exchange->ignores_content_headers) {
        if (text_is(name, "content-type")) return parse_content_type(options, value);
        if (text_is(name, "content-encoding") && !text_is_nocase(value, "identity")) {
            return failure_of_refusal(REFUSAL_CONTENT_ENCODING);
        }
    }
    /* Reads ignore conditions here. /v1/kv/{key} checks If-None-Match after reading the row. */
    if (exchange->method == METHOD_GET || exchange->method == METHOD_HEAD) return NULL;
    if (text_is(name, "if-match")) return parse_if_match(options, value);
    if (text_is(name, "if-none-match")) return parse_if_none_match(options, value);
    return NULL;
}

const struct failure *exchange_parse_options(struct exchange *exchange,
                                             const struct query_param *consistency)
{
    const struct failure *failure = NULL;
    if (consistency != NULL && consistency->is_present) {
        failure = parse_consistency_option(&exchange->options, consistency->value);
    }
    const struct http_request *request = &exchange->request;
    for (size_t i = 0; i < request->fields_count && failure == NULL; i++) {
        failure = parse_field(exchange, &request->fields[i]);
    }
    if (failure != NULL) return failure;
    if (exchange->options.nonce != 0 && exchange->options.sequence == 0)
        return failure_of_refusal(REFUSAL_NONCE);
    bool lacks_key = exchange->options.sequence != 0 && !exchange->options.has_idempotency_key;
    return lacks_key ? failure_of_refusal(REFUSAL_SEQUENCE) : NULL;
}

/* Each tablet has its own log time, so a causal token of one tablet has no meaning for another. In
 * a sharded cluster no request waits for a token, and causal reads are linearizable instead. */
void exchange_drop_causal_token(struct exchange *exchange)
{
    struct request_options *options = &exchange->options;
    if (!http_is_sharded(exchange->server)) return;
    options->causal_token_us = 0;
    if (options->consistency == NODE_CAUSAL) options->consistency = NODE_LINEARIZABLE;
}

void exchange_set_tablet(struct exchange *exchange, raft_group group, bool is_write)
{
    if (!http_is_sharded(exchange->server)) {
        exchange->names_data_leader =
            exchange->family == FAMILY_KV || exchange->family == FAMILY_TXN;
        return;
    }
    if (exchange->has_tablet) return;
    exchange->has_tablet = true;
    if (is_write) {
        exchange->written_tablet = group; /* counted when the outcome is known */
    } else if (!exchange->is_background) {
        node_count_request(exchange->server->node, group, false);
    }
}
