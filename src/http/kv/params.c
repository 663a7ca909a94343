/* params.c - parses query parameters that several handlers of this folder share. */

#include "kv.h"
#include "watch_lines.h"

const struct failure *kv_parse_flag(struct exchange *exchange, const struct query_param *param,
                                    bool *out_is_set)
{
    struct bytes value = param->value;
    *out_is_set = param->is_present && !text_is(value, "0") && !text_is(value, "false");
    if (!*out_is_set || value.count == 0 || text_is(value, "1") || text_is(value, "true")) {
        return NULL;
    }
    return exchange_wrong_param(exchange, param->name, "0 or 1");
}

const struct failure *kv_parse_key(struct exchange *exchange, const char *prefix,
                                   const struct query_param *param)
{
    if (exchange->path.count > strlen(prefix)) {
        if (!param->is_present) return exchange_parse_key(exchange, prefix);
        return exchange_wrong_param(exchange, param->name, "omitted if the path has a key");
    }
    if (param->value.count == 0) return failure_of_refusal(REFUSAL_KEY_EMPTY);
    const struct failure *failure = http_check_key_bytes(param->value.count);
    if (failure == NULL) exchange->key = param->value;
    return failure;
}

const struct failure *kv_parse_range(const struct query_param params[3],
                                     struct scan_range *out_range)
{
    for (size_t i = 0; i < 3; i++) {
        const struct failure *failure = http_check_key_bytes(params[i].value.count);
        if (failure != NULL) return failure;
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
    return NULL;
}

const struct failure *kv_parse_expiry(struct exchange *exchange, const struct query_param *ttl,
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

/* ---- positions ---- */

/* Checks and removes the cluster's id at the end of a tied position. A position of another cluster
 * is well-formed if it fits any cluster, with or without shards. */
static const struct failure *strip_cluster(const struct exchange *exchange, struct bytes *position)
{
    const uint8_t *sign = position->count > 0 ? memchr(position->data, '@', position->count) : NULL;
    if (sign == NULL) return NULL;
    size_t revisions_bytes = (size_t)(sign - position->data);
    struct bytes cluster = bytes_skip(*position, revisions_bytes + 1);
    struct bytes revisions = bytes_make(position->data, revisions_bytes);
    uint64_t numbers[TABLETS_COUNT];
    bool is_valid = cluster.count == RAFT_ID_TEXT_BYTES - 1 && parse_hex_u64(cluster, numbers) &&
                    (watch_position_parse(revisions, 1, numbers) ||
                     watch_position_parse(revisions, TABLETS_COUNT, numbers));
    if (!is_valid) return failure_of_refusal(REFUSAL_POSITION);
    if (!text_is(cluster, exchange->server->cluster_text))
        return failure_of_refusal(REFUSAL_WRONG_CLUSTER);
    position->count = revisions_bytes;
    return NULL;
}

const struct failure *kv_parse_position(struct exchange *exchange, struct bytes text,
                                        raft_group first_group, uint32_t groups_count,
                                        uint64_t *out_revisions)
{
    const struct failure *failure = strip_cluster(exchange, &text);
    if (failure != NULL) return failure;
    if (watch_position_parse(text, groups_count, out_revisions)) return NULL;
    uint64_t all[TABLETS_COUNT];
    if (!http_is_sharded(exchange->server) || !watch_position_parse(text, TABLETS_COUNT, all)) {
        return failure_of_refusal(REFUSAL_POSITION);
    }
    *out_revisions = all[first_group - 1];
    return NULL;
}

const struct failure *kv_parse_at(struct exchange *exchange, const struct query_param *at,
                                  raft_group group)
{
    if (!at->is_present) return NULL;
    if (exchange->options.has_consistency) return failure_of_refusal(REFUSAL_AT_CONSISTENCY);
    if (!http_has_cluster(exchange->server)) return failure_of_err(TL_ERR_STARTING);
    uint64_t *revisions = exchange_alloc(exchange, TABLETS_COUNT * sizeof *revisions);
    raft_group first = group != GROUP_NONE ? group : NODE_DATA_GROUP;
    exchange->options.at = revisions;
    return kv_parse_position(exchange, at->value, first, group != GROUP_NONE ? 1 : TABLETS_COUNT,
                             &revisions[first - 1]);
}

const struct failure *kv_failure_of_read(const struct exchange *exchange, enum tl_err err)
{
    if (err == TL_ERR_COMPACTED) return failure_of_refusal(REFUSAL_COMPACTED);
    if (err == TL_ERR_AHEAD && exchange->options.at != NULL) {
        return failure_of_refusal(REFUSAL_POSITION_AHEAD);
    }
    return failure_of_err(err);
}
