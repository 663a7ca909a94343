/* causal.c - times, values and failures as /key-value-store and /kvs see them. */

#include "compat.h"

#include "causal.h"

bool causal_parse_time(struct bytes text, uint64_t *out_time_us)
{
    *out_time_us = 0;
    return text.count == 0 || parse_u64(text, out_time_us);
}

uint64_t causal_time_of(const struct kv_result *result)
{
    bool is_repeated = (result->flags & KV_RESULT_REPLAYED) != 0;
    return is_repeated && result->original_time_us > 0 ? result->original_time_us : result->time_us;
}

const struct failure *causal_parse_request(struct exchange *exchange, struct bytes key)
{
    TL_ASSERT(key.count > 0 && key.count <= SHORT_KEY_BYTES_MAX);
    exchange->key = key;
    exchange->ignores_content_headers = true;
    exchange->may_be_tentative = true;
    const struct failure *failure = exchange_parse_options(exchange, NULL);
    exchange->options.consistency = NODE_LINEARIZABLE;
    exchange->options.causal_token_us = 0;
    return failure;
}

bool causal_add_value(struct text *text, const char *name, const struct row_view *row)
{
    if (!media_type_is(row->content_type, "application/json"))
        return causal_add_value_text(text, name, row);
    json_write_encoded(text, name, row->value);
    return true;
}

bool causal_add_value_text(struct text *text, const char *name, const struct row_view *row)
{
    if (!utf8_is_valid(row->value)) return false;
    json_write_string(text, name, row->value);
    return true;
}

int causal_respond_outcome(struct exchange *exchange, const struct failure *failure)
{
    struct failure sent = *failure;
    if (sent.status == 504) sent.status = 503;
    respond_outcome(exchange, &sent);
    return sent.status;
}
