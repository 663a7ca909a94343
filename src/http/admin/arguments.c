/* arguments.c - parses the arguments that several administrative requests have in common. */

#include "admin.h"

#include <jansson.h>

#define WAIT_S_DEFAULT 3600u
#define WAIT_S_MAX 604800u

/* json_parse() returns every number as a double. */
bool admin_parse_number(const json_t *json, uint64_t max, uint64_t *out_number)
{
    double number = json_number_value(json);
    if (!json_is_number(json) || number < 0 || number > (double)max) return false;
    *out_number = (uint64_t)number;
    return (double)*out_number >= number;
}

bool admin_expect_post(struct exchange *exchange)
{
    if (exchange->method == METHOD_POST) return exchange_expect_query(exchange, NULL, 0);
    respond_method(exchange, "POST");
    return false;
}

bool admin_expect_group(struct exchange *exchange, raft_group *out_group)
{
    if (!admin_expect_post(exchange)) return false;
    json_t *root = json_parse(exchange->request.body);
    uint64_t number = 0;
    bool is_valid = json_object_size(root) == 1 &&
                    admin_parse_number(json_object_get(root, "group"), UINT32_MAX, &number);
    json_decref(root);
    *out_group = (raft_group)number;
    if (!is_valid) respond_refusal(exchange, REFUSAL_GROUP_BODY);
    return is_valid;
}

bool admin_expect_empty_body(struct exchange *exchange)
{
    if (exchange->request.body.count == 0) return true;
    json_t *root = json_parse(exchange->request.body);
    bool is_empty = json_is_object(root) && json_object_size(root) == 0;
    json_decref(root);
    if (!is_empty) respond_refusal(exchange, REFUSAL_EMPTY_BODY);
    return is_empty;
}

bool admin_parse_wait(struct exchange *exchange, bool *out_is_dry_run, uint64_t *out_until_ns)
{
    struct query_param params[] = {{.name = "wait"}, {.name = "timeout"}, {.name = "dry_run"}};
    bool waits = false;
    bool is_dry_run = false;
    if (!exchange_expect_query(exchange, params, out_is_dry_run != NULL ? 3 : 2) ||
        !exchange_parse_flag(exchange, &params[0], &waits) ||
        !exchange_parse_flag(exchange, &params[2], &is_dry_run)) {
        return false;
    }

    /* A timeout without wait=1 is refused, because its sender expects a wait. */
    uint64_t seconds = WAIT_S_DEFAULT;
    if (params[1].is_present &&
        (!waits || !parse_u64(params[1].value, &seconds) || seconds == 0 || seconds > WAIT_S_MAX)) {
        respond_failure(exchange, exchange_wrong_param(exchange, "timeout",
                                                       "1 to 604800 seconds, with wait=1"));
        return false;
    }

    if (out_is_dry_run != NULL) *out_is_dry_run = is_dry_run;
    if (is_dry_run) exchange->audited_action = "dry_run";
    *out_until_ns = waits && !is_dry_run ? clock_boottime_ns() + seconds * 1000000000ull : 0;
    return true;
}

void admin_respond_in_progress(struct exchange *exchange, const char *address, const char *problem)
{
    struct text text = text_make(exchange->pool, NODE_TEXT_BYTES);
    text_add_string(&text, "the change is not complete, and continues in the background");
    if (address != NULL) {
        text_add_string(&text, "; ");
        text_add_json(&text, bytes_of(address));
        text_printf(&text, " %s", problem);
    }
    text_add(&text, bytes_make("", 1));
    const struct failure failure = {504, "in_progress", (const char *)text_bytes(&text).data, true};
    respond_failure(exchange, &failure);
}
