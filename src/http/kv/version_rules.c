/* version_rules.c - /v1/version-rules: sets and lists the rules of lasting versions.
 *
 * Every data group stores all rules. A PUT therefore writes to one group after the other, and a GET
 * merges the rules of all. A POST first advances the clock of each group, so that no later write
 * can get a time before the one that it reports.
 */

#include "kv.h"

#include <jansson.h>

#define DELETED_FOR_S_DEFAULT (30u * 24u * 3600u)

struct rules_request {
    struct bytes prefix;
    struct version_rule rule; /* the rule of a PUT; deleted_for_s is 0 until it is known */
    struct command command;   /* the command for each group, in a PUT or POST */
    uint8_t settings[RULE_SETTINGS_BYTES];
    raft_group group;                   /* the group that gets the command */
    struct bytes values[TABLETS_COUNT]; /* the encoded rules of each group; empty without rules */
    uint64_t clock_us;                  /* the lowest clock of the groups */
};

static struct rules_request *request_of(const struct exchange *exchange)
{
    return exchange->handler_state;
}

/* ---- listing ---- */

static const char *state_of(const struct exchange *exchange, const struct version_rules *rules,
                            const struct version_rule *rule)
{
    if (rule->is_disputed) return "incomplete";
    if (rules->is_clock_set_back) return "clock_set_back";
    if (rule->count == 0) return "removing";
    if (rule->groups_count < http_data_groups_count(exchange->server)) return "incomplete";
    return rule->is_ready ? "ready" : "building";
}

static void add_rule(struct text *text, const struct exchange *exchange,
                     const struct version_rules *rules, const struct version_rule *rule)
{
    const char *state = state_of(exchange, rules, rule);
    json_begin_object(text, NULL);
    item_add_bytes(text, "prefix", "prefix_encoding", rule->prefix);
    json_write_u64(text, "count", rule->count);
    json_write_u64(text, "deleted_for", rule->deleted_for_s);
    json_write_plain(text, "state", state);
    if (strcmp(state, "ready") == 0) {
        json_write_u64(text, "horizon_us", rule->horizon_us);
        if (!http_is_sharded(exchange->server))
            json_write_u64(text, "horizon_revision", rule->horizon_revision);
    }
    json_end_object(text);
}

static void respond_rules(struct exchange *exchange)
{
    const struct rules_request *request = request_of(exchange);
    struct version_rules merged = {};
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        struct version_rules rules;
        if (request->values[i].count == 0) continue;
        if (!version_rules_decode(request->values[i], &rules)) {
            respond_failure(exchange, failure_of_err(TL_ERR_NEWER_FORMAT));
            return;
        }
        version_rules_merge(&merged, &rules);
    }

    struct text text = text_make(exchange->pool, 256);
    json_begin_document(&text);
    json_begin_array(&text, "rules");
    for (const struct version_rule *rule = merged.all; rule < merged.all + merged.count; rule++) {
        if (prefixes_overlap(rule->prefix, request->prefix))
            add_rule(&text, exchange, &merged, rule);
    }
    json_end_array(&text);
    json_write_u64(&text, "time_us", request->clock_us);
    json_end_object(&text);
    respond_json(exchange, 200, &text);
}

static void on_rules(struct exchange *exchange, enum tl_err err, uint32_t at,
                     const struct fetch_result *result)
{
    struct rules_request *request = request_of(exchange);
    if (!exchange_expect_ok(exchange, err)) return;
    struct reader rows = reader_make(result->rows);
    struct bytes key;
    struct row_view row;
    if (fetch_row_next(&rows, &key, &row.header, &row.content_type, &row.value))
        request->values[at] = respond_copy(exchange, row.value);
    request->clock_us = TL_MIN(request->clock_us, result->time_us);
    if (exchange->waiting != EXCHANGE_FETCHING) respond_rules(exchange);
}

static void list_rules(struct exchange *exchange)
{
    if (!http_has_format_9(exchange->server)) {
        respond_rules(exchange);
        return;
    }
    struct fetch fetches[TABLETS_COUNT];
    uint32_t count = http_data_groups_count(exchange->server);
    for (uint32_t i = 0; i < count; i++)
        fetches[i] = (struct fetch){.kind = FETCH_RULES, .group = i + 1};
    request_of(exchange)->clock_us = UINT64_MAX;
    exchange_fetch(exchange, fetches, count, on_rules);
}

/* ---- writing to each group ---- */

static enum refusal refusal_of(uint64_t conflict)
{
    if (conflict == RULES_ARE_FULL) return REFUSAL_RULES_FULL;
    return conflict == RULE_IS_BEING_REMOVED ? REFUSAL_RULE_REMOVING : REFUSAL_RULE_OVERLAP;
}

static void on_written(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    struct rules_request *request = request_of(exchange);
    exchange->has_position = false;
    exchange->response_fields_count = 0;
    exchange->deadline_ns = 0; /* each step has a timeout of its own */

    if (err != TL_OK || result->status == KV_CONDITION_FAILED) {
        struct failure failure = err != TL_OK
                                     ? *failure_of_err(err)
                                     : *failure_of_refusal(refusal_of(result->rule_conflict));
        failure.is_unknown |= exchange->method == METHOD_PUT && request->group > NODE_DATA_GROUP;
        respond_failure(exchange, &failure);
    } else if (request->group < http_data_groups_count(exchange->server)) {
        exchange_write_group_once(exchange, ++request->group, &request->command, on_written);
    } else if (exchange->method == METHOD_POST) {
        list_rules(exchange);
    } else {
        respond_document(exchange, 200, json_object());
    }
}

static void write_rule(struct exchange *exchange)
{
    struct rules_request *request = request_of(exchange);
    if (request->rule.deleted_for_s == 0) request->rule.deleted_for_s = DELETED_FOR_S_DEFAULT;
    request->command = command_of_rule(&request->rule, request->settings);
    exchange_write_group_once(exchange, request->group, &request->command, on_written);
}

/* Lets a rule keep its period if the request names none, because the default might shorten it. The
 * first group decides, as in version_rules_merge(). */
static void on_present_rules(struct exchange *exchange, enum tl_err err, uint32_t,
                             const struct fetch_result *result)
{
    struct rules_request *request = request_of(exchange);
    if (!exchange_expect_ok(exchange, err)) return;
    struct reader rows = reader_make(result->rows);
    struct bytes key;
    struct row_view row;
    struct version_rules rules = {};
    if (fetch_row_next(&rows, &key, &row.header, &row.content_type, &row.value) &&
        !version_rules_decode(row.value, &rules)) {
        respond_failure(exchange, failure_of_err(TL_ERR_NEWER_FORMAT));
        return;
    }

    uint32_t at = version_rules_find(&rules, request->prefix);
    if (at < rules.count) request->rule.deleted_for_s = rules.all[at].deleted_for_s;
    write_rule(exchange);
}

/* ---- requests ---- */

enum { PARAM_PREFIX, PARAM_COUNT, PARAM_DELETED_FOR, PARAMS_COUNT };

/* Sets the request's rule. Responds with an error and returns false if a parameter is wrong. */
static bool parse_rule(struct exchange *exchange, const struct query_param params[PARAMS_COUNT])
{
    static const char counts[] = "an integer from 2 to 100, or 0 to remove the rule";
    static_assert(VERSIONS_COUNT_MIN == 2 && VERSIONS_COUNT_MAX == 100, "the message has both");
    struct rules_request *request = request_of(exchange);
    uint64_t count = 1; /* which is refused, because the parameter is required */
    uint64_t deleted_for_s = 0;
    if (!exchange_parse_number(exchange, &params[PARAM_COUNT], 0, VERSIONS_COUNT_MAX, counts,
                               &count) ||
        !exchange_parse_number(exchange, &params[PARAM_DELETED_FOR], 1, DELETED_FOR_S_MAX,
                               "seconds, from 1 to 315360000", &deleted_for_s)) {
        return false;
    }

    if (count == 1) {
        respond_failure(exchange, exchange_wrong_param(exchange, "count", counts));
        return false;
    }
    if (!params[PARAM_PREFIX].is_present || request->prefix.count > VERSION_PREFIX_BYTES_MAX) {
        respond_failure(exchange,
                        exchange_wrong_param(exchange, "prefix", "given, with at most 480 bytes"));
        return false;
    }
    if (request->prefix.count == 0 && !exchange_has_flag(exchange, "trilith-all-keys")) {
        respond_refusal(exchange, REFUSAL_RULE_ALL_KEYS);
        return false;
    }
    request->rule = (struct version_rule){.prefix = request->prefix,
                                          .count = (uint32_t)count,
                                          .deleted_for_s = (uint32_t)deleted_for_s};
    return true;
}

void version_rules_serve(struct exchange *exchange)
{
    bool is_put = exchange->method == METHOD_PUT;
    if (!is_put && exchange->method != METHOD_GET && exchange->method != METHOD_POST) {
        respond_method(exchange, "GET, PUT, POST");
        return;
    }
    struct query_param params[] = {{.name = "prefix"}, {.name = "count"}, {.name = "deleted_for"}};
    if (!exchange_expect_query(exchange, params, is_put ? PARAMS_COUNT : PARAM_PREFIX + 1)) return;
    const struct scan_range range = {.prefix = params[PARAM_PREFIX].value};
    const struct failure *failure = http_check_key_bytes(range.prefix.count);
    if (failure == NULL && exchange->request.body.count > 0)
        failure = failure_of_refusal(REFUSAL_RULE_BODY);
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }

    struct rules_request *request = exchange_create_state(exchange, sizeof *request);
    *request = (struct rules_request){
        .prefix = range.prefix, .command.type = COMMAND_SWEEP, .group = NODE_DATA_GROUP};
    if (is_put ? !parse_rule(exchange, params)
               : !exchange_authorize_range(exchange, RIGHT_READ, &range))
        return;
    if (!http_has_cluster(exchange->server)) {
        respond_failure(exchange, failure_of_err(TL_ERR_STARTING));
    } else if (exchange->method == METHOD_GET) {
        list_rules(exchange);
    } else if (!is_put) {
        exchange_write_group_once(exchange, request->group, &request->command, on_written);
    } else if (request->rule.deleted_for_s == 0 && http_has_format_9(exchange->server)) {
        const struct fetch fetch = {.kind = FETCH_RULES, .group = NODE_DATA_GROUP};
        exchange_fetch(exchange, &fetch, 1, on_present_rules);
    } else {
        write_rule(exchange);
    }
}
