/* maintenance.c - finishes an upgrade, and starts scrubs and defragmentation of this node's
 * tables. */

#include "admin.h"

#include <jansson.h>

/* ---- POST /v1/cluster/upgrade ---- */

static void respond_formats(struct exchange *exchange, bool is_changed)
{
    json_t *root = json_object();
    json_put_u64(root, "format_version", FORMATS_NEWEST);
    json_put_bool(root, "changed", is_changed);
    respond_document(exchange, 200, root);
}

static void on_marked(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    (void)result; /* COMMAND_MARK always succeeds */
    if (err == TL_OK) {
        respond_formats(exchange, true);
    } else {
        respond_failure(exchange, failure_of_err(err));
    }
}

static void refuse_member(struct exchange *exchange, const struct node_status *status, uint32_t at)
{
    bool is_connected = status->member_is_connected[at];
    char message[ADDRESS_BYTES_MAX + 128];
    (void)text_format(message, sizeof message, "every member must run the new version, but %s %s",
                      status->members[at].address,
                      is_connected ? "runs an older one" : "is not connected");
    struct text escaped = text_make(exchange->pool, sizeof message);
    text_add_json(&escaped, bytes_make(message, strlen(message)));
    text_add(&escaped, bytes_make("", 1));
    const struct failure failure = {
        .status = 409,
        .code = is_connected ? "old_version" : "member_down",
        .message = (const char *)text_bytes(&escaped).data,
    };
    respond_failure(exchange, &failure);
}

/* Enables the newest format version if all members support it. It runs after a linearizable read of
 * group 0, so the node knows all members. */
static void on_members_read(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    (void)reader;
    exchange->has_position = false;
    if (!exchange_expect_ok(exchange, err)) return;

    struct node_status status;
    node_get_status(exchange->server->node, &status);
    if (status.formats == FORMATS_NEWEST) {
        respond_formats(exchange, false);
        return;
    }

    for (uint32_t i = 0; i < status.members_count; i++) {
        if (status.member_formats[i] < FORMATS_NEWEST) {
            refuse_member(exchange, &status, i);
            return;
        }
    }

    struct command command = {.type = COMMAND_MARK, .format_version = FORMATS_NEWEST};
    exchange_write_group(exchange, 0, &command, on_marked);
}

void upgrade_serve(struct exchange *exchange)
{
    if (!admin_expect_post(exchange) || !admin_expect_empty_body(exchange)) return;
    exchange->group = 0;
    exchange->options.consistency = NODE_LINEARIZABLE;
    exchange_view(exchange, on_members_read);
}

/* ---- POST /v1/scrub and POST /v1/defrag ---- */

static void respond_started(struct exchange *exchange, uint64_t number)
{
    json_t *root = json_object();
    json_put_u64(root, "number", number);
    respond_document(exchange, 202, root);
}

void scrub_serve(struct exchange *exchange)
{
    if (!admin_expect_post(exchange) || !admin_expect_empty_body(exchange)) return;
    uint64_t number;
    enum tl_err err = node_scrub(exchange->server->node, &number);
    if (err == TL_OK) {
        respond_started(exchange, number);
    } else {
        respond_failure(exchange, failure_of_err(err));
    }
}

void defrag_serve(struct exchange *exchange)
{
    static const struct failure full = {
        507, "disk_full", "a copy of the table's live data does not fit on this node's disk",
        false};
    raft_group group;
    if (!admin_expect_group(exchange, &group)) return;
    enum tl_err err = node_defrag(exchange->server->node, group);
    if (err != TL_OK) {
        respond_failure(exchange, err == TL_ERR_NO_SPACE ? &full : failure_of_err(err));
        return;
    }
    struct node_status status;
    node_get_status(exchange->server->node, &status);
    respond_started(exchange, status.defrag.number);
}
