/* arguments.c - parses the arguments that several administrative requests have in common. */

#include "admin.h"

#include <jansson.h>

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
