/* params.c - parses query parameters that several handlers of this folder share. */

#include "kv.h"

const struct failure *kv_take_flag(struct exchange *exchange, const struct query_param *param,
                                   bool *out_is_set)
{
    struct bytes value = param->value;
    *out_is_set = param->is_present && !text_is(value, "0") && !text_is(value, "false");
    if (!*out_is_set || value.count == 0 || text_is(value, "1") || text_is(value, "true")) {
        return NULL;
    }
    return exchange_wrong_param(exchange, param->name, "0 or 1");
}

const struct failure *kv_take_range(const struct query_param params[3],
                                    struct scan_range *out_range)
{
    for (size_t i = 0; i < 3; i++) {
        if (params[i].value.count > KEY_BYTES_MAX) return failure_of_refusal(REFUSAL_KEY_LONG);
    }
    *out_range = (struct scan_range){
        .prefix = params[0].value, .start = params[1].value, .end = params[2].value};
    return NULL;
}

const struct failure *kv_check_lease(const struct exchange *exchange, uint64_t id, raft_group group)
{
    if (!http_is_sharded(exchange->server)) return NULL;
    if (lease_id_tablet(id) == 0) return failure_of_refusal(REFUSAL_LEASE_TAG);
    if (lease_id_tablet(id) != group) return failure_of_refusal(REFUSAL_LEASE_TABLET);
    bool is_enabled = node_formats(exchange->server->node) >= FORMATS_LEASE_TAGS;
    return is_enabled ? NULL : failure_of_refusal(REFUSAL_NOT_ENABLED);
}

const struct failure *kv_take_expiry(struct exchange *exchange, const struct query_param *ttl,
                                     const struct query_param *lease, struct command *command)
{
    if (ttl->is_present && lease->is_present) return failure_of_refusal(REFUSAL_TTL_AND_LEASE);
    if (ttl->is_present && !parse_ttl(ttl->value, &command->ttl_s)) {
        return failure_of_refusal(REFUSAL_TTL);
    }
    if (lease->is_present && !parse_lease(lease->value, &command->lease)) {
        return failure_of_refusal(REFUSAL_LEASE_ID);
    }
    command->is_timed = ttl->is_present || lease->is_present;
    if (!lease->is_present) return NULL;
    return kv_check_lease(exchange, command->lease,
                          node_group_of_key(exchange->server->node, exchange->key));
}
