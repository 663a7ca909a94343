/* read_only.c - POST /v1/cluster/read-only: makes all data groups refuse writes, or accept them.
 *
 * The groups get the command one after the other. Each has its own state, so that the refusal and
 * the message need no other group.
 */

#include "admin.h"

#include <jansson.h>

#include "trilith/base/utf8.h"

struct read_only_request {
    struct command command;
    raft_group group; /* the group that gets the command */
};

static void on_written(struct exchange *exchange, enum tl_err err, const struct kv_result *)
{
    struct read_only_request *request = exchange->handler_state;
    exchange->has_position = false;
    exchange->response_fields_count = 0;
    exchange->deadline_ns = 0; /* each step has a timeout of its own */

    if (err != TL_OK) {
        struct failure failure = *failure_of_err(err);
        failure.is_unknown |= request->group > NODE_DATA_GROUP;
        respond_failure(exchange, &failure);
    } else if (request->group < http_data_groups_count(exchange->server)) {
        exchange_write_group_once(exchange, ++request->group, &request->command, on_written);
    } else {
        json_t *root = json_object();
        json_put_bool(root, "read_only", request->command.is_read_only != 0);
        respond_document(exchange, 200, root);
    }
}

/* Returns whether a JSON value is a short line that every terminal and header shows as it is. */
static bool is_message(const json_t *json)
{
    char masked[READ_ONLY_MESSAGE_BYTES_MAX + 1] = {};
    size_t count = json_string_length(json);
    if (!json_is_string(json) || count > READ_ONLY_MESSAGE_BYTES_MAX) return false;
    memcpy(masked, json_string_value(json), count);
    utf8_mask_unprintable(masked);
    return bytes_equal(bytes_of(masked), bytes_make(json_string_value(json), count));
}

void read_only_serve(struct exchange *exchange)
{
    if (!admin_expect_post(exchange)) return;
    json_t *root = json_parse(exchange->request.body);
    const json_t *state = json_object_get(root, "read_only");
    const json_t *message = json_object_get(root, "message");
    bool is_valid = json_is_boolean(state) && json_object_size(root) == (message != NULL ? 2 : 1) &&
                    (message == NULL || (json_is_true(state) && is_message(message)));

    struct read_only_request *request = exchange_create_state(exchange, sizeof *request);
    *request = (struct read_only_request){
        .command = {.type = COMMAND_READ_ONLY, .is_read_only = json_is_true(state)},
        .group = NODE_DATA_GROUP};
    if (is_valid && message != NULL)
        request->command.value = respond_copy(exchange, bytes_of(json_string_value(message)));
    json_decref(root);

    if (!is_valid) {
        respond_refusal(exchange, REFUSAL_READ_ONLY_BODY);
    } else if (!http_has_cluster(exchange->server)) {
        respond_failure(exchange, failure_of_err(TL_ERR_STARTING));
    } else if (request->command.is_read_only != 0 && node_is_restoring(exchange->server->node)) {
        respond_refusal(exchange, REFUSAL_RESTORING); /* It was meant for the old cluster. */
    } else {
        exchange_write_group_once(exchange, request->group, &request->command, on_written);
    }
}
