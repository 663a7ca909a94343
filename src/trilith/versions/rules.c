/* rules.c - see rules.h. */

#include "rules.h"

#include <jansson.h>

#include "../common/report.h"
#include "../common/retry.h"
#include "trilith/base/alloc.h"

static const struct {
    const char *name, *meaning;
} states[] = {
    [RULE_BUILDING] = {"building", "is still recording the existing keys, or waits for disk space"},
    [RULE_READY] = {"ready", "is ready"},
    [RULE_REMOVING] = {"removing", "is being removed"},
    [RULE_INCOMPLETE] = {"incomplete",
                         "differs between the tablets; repeat `trilith versions keep`"},
    [RULE_CLOCK_SET_BACK] = {"clock_set_back",
                             "has times that are in doubt, because the cluster's clock was set "
                             "back; wait until the clock has caught up, or repeat `trilith "
                             "versions keep` to give up the earlier states"},
    [RULE_UNKNOWN] = {"unknown", "has a state that this version of trilith does not know"},
};

struct bytes rule_prefix(const struct rule *rule)
{
    return bytes_make(rule->prefix.data, rule->prefix.count);
}

const char *rule_state_name(enum rule_state state)
{
    return states[state].name;
}

const char *rule_state_explain(enum rule_state state)
{
    return states[state].meaning;
}

json_t *rule_to_json(const struct rule *rule)
{
    json_t *object = json_object();
    cli_encode(object, "prefix", "prefix_encoding", rule->prefix.data, rule->prefix.count);
    cli_json_put(object, "count", json_integer(rule->count));
    cli_json_put(object, "deleted_for", json_integer(rule->deleted_for_s));
    cli_json_put(object, "state", json_string(rule_state_name(rule->state)));
    if (rule->state == RULE_READY)
        cli_json_put(object, "horizon_us", json_integer((json_int_t)rule->horizon_us));
    if (rule->horizon_revision != 0)
        cli_json_put(object, "horizon_revision", json_integer((json_int_t)rule->horizon_revision));
    return object;
}

static struct rule rule_of_json(const json_t *object)
{
    enum rule_state state = RULE_BUILDING;
    const char *name = cli_json_text(object, "state");
    while (state < RULE_UNKNOWN && strcmp(name, states[state].name) != 0) state++;
    return (struct rule){.prefix = cli_decode(object, "prefix", "prefix_encoding"),
                         .count = (uint32_t)cli_json_number(object, "count"),
                         .deleted_for_s = (uint32_t)cli_json_number(object, "deleted_for"),
                         .state = state,
                         .horizon_us = cli_json_number(object, "horizon_us"),
                         .horizon_revision = cli_json_number(object, "horizon_revision")};
}

/* Replaces the list with the rules of a successful response. Returns false if it is malformed. */
static bool rules_parse(const struct trilith_response *response, struct rules *rules)
{
    rules_clear(rules);
    json_t *root = response->body != NULL ? cli_parse_items(response) : NULL;
    const json_t *array = json_object_get(root, "rules");
    rules->all = xcalloc(json_array_size(array) + 1, sizeof *rules->all);
    rules->time_us = cli_json_number(root, "time_us");

    bool is_valid = json_is_array(array);
    for (; is_valid && rules->count < json_array_size(array); rules->count++) {
        rules->all[rules->count] = rule_of_json(json_array_get(array, rules->count));
        is_valid = rules->all[rules->count].prefix.data != NULL;
    }
    json_decref(root);
    return is_valid;
}

void rules_add_path(struct strbuf *out_path, struct bytes prefix)
{
    strbuf_add(out_path, bytes_of("/v1/version-rules?prefix="));
    strbuf_add_escaped(out_path, prefix);
}

static enum trilith_status request_rules(const struct cli *cli, struct bytes prefix,
                                         enum rules_clock clock,
                                         struct trilith_response *out_response)
{
    struct strbuf path = {};
    rules_add_path(&path, prefix);
    /* Advancing the clocks changes no key, so it is repeated like a read. */
    bool is_post = clock == RULES_ADVANCE_CLOCK;
    enum trilith_status status =
        trilith_request(cli->client, is_post ? "POST" : "GET", (const char *)path.data,
                        is_post ? "" : NULL, 0, NULL, false, out_response);
    strbuf_clear(&path);
    return status;
}

int rules_read(const struct cli *cli, struct bytes prefix, enum rules_clock clock,
               struct rules *rules)
{
    const struct retry retry = retry_begin(cli->timeout_ms);
    struct trilith_response response;
    enum trilith_status status;
    do {
        status = request_rules(cli, prefix, clock, &response);
    } while (strcmp(response.code, "not_enabled") != 0 && retry_again(&retry, status, &response));

    int code = TRILITH_ERROR;
    if (status == TRILITH_NOT_FOUND) {
        (void)report_error("this node is too old for lasting versions; upgrade all nodes, and run "
                           "`trilith upgrade finish`");
    } else if (status != TRILITH_OK) {
        code = cli_report(&response, status, report_verb());
        if (response.http_status == 403 && prefix.count == 0)
            report_hint("give a prefix that the token may read");
    } else if (rules_parse(&response, rules) || report_error("the response is malformed")) {
        code = TRILITH_OK;
    }
    trilith_response_clear(&response);
    return code;
}

bool rules_try_read(const struct cli *cli, struct bytes prefix, enum rules_clock clock,
                    struct rules *rules)
{
    struct trilith_response response;
    bool is_read =
        request_rules(cli, prefix, clock, &response) == TRILITH_OK && rules_parse(&response, rules);
    trilith_response_clear(&response);
    return is_read;
}

void rules_clear(struct rules *rules)
{
    for (size_t i = 0; i < rules->count; i++) free(rules->all[i].prefix.data);
    free(rules->all);
    *rules = (struct rules){};
}

const struct rule *rules_find_covering(const struct rules *rules, struct bytes prefix)
{
    for (size_t i = 0; i < rules->count; i++) {
        if (bytes_have_prefix(prefix, rule_prefix(&rules->all[i]))) return &rules->all[i];
    }
    return NULL;
}

void rules_suggest(void)
{
    (void)fflush(stdout); /* main() checks standard output at the end. */
    report_hint(
        "`trilith versions keep PREFIX --count 20` keeps versions with their times and authors");
}
