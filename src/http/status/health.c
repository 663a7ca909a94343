/* health.c - /livez and /readyz. */

#include "status.h"

#include <jansson.h>

/* Any response shows that the process works. The response does not depend on a quorum, because
 * otherwise a supervisor would restart healthy nodes during a partition. The verbose form lists
 * this one check in the format of etcd and Kubernetes. */
void livez_serve(struct exchange *exchange)
{
    struct query_param verbose = {.name = "verbose"};
    if (!exchange_expect_get(exchange, &verbose, 1)) return;
    respond_text(exchange, 200, verbose.is_present ? "[+]ping ok\nok\n" : "ok\n");
}

/* What /readyz reports. */
struct health {
    struct node_status node;
    struct node_readiness readiness;
};

static void get_health(const struct http_server *server, struct health *out_health)
{
    struct node_readiness *readiness = &out_health->readiness;
    node_get_status(server->node, &out_health->node);
    node_get_readiness(server->node, readiness);
    const char *reason = server->state != SERVER_OPEN ? "stopping" : out_health->node.waits_for;
    if (reason[0] == '\0' && readiness->is_ready && server->tokens.state == TOKENS_WAITING) {
        reason = "reading the tokens";
    }
    if (reason[0] == '\0') return;
    readiness->is_ready = false;
    (void)text_format(readiness->reason, sizeof readiness->reason, "%s", reason);
}

/* Returns a sentence about a condition that needs an operator but does not affect readiness, or
 * NULL. */
static const char *find_warning(const struct http_server *server, const struct node_status *node)
{
    if (node->groups_count > 0 && node->space_lack == TL_ERR_MAP_FULL) {
        return "no free space for new data: --map-size is reached";
    }
    if (node->groups_count > 0 && node->space_lack != TL_OK) {
        return "no free space for new data: the file system is nearly full";
    }
    return node->warning[0] != '\0' ? node->warning : describe_security_warning(server, node);
}

/* Adds the state of the group that the reason names, or else of the first data group. */
static void put_group(json_t *root, const struct http_server *server, const struct health *health)
{
    raft_group id = health->readiness.group;
    if (id == UINT32_MAX) id = describe_data_group(&health->node);
    struct node_group_status group;
    /* Without a local replica the status is all zeros. */
    (void)describe_group(server, &health->node, id, &group);
    json_put_u64(root, "group", id);
    json_put_string(root, "leader", describe_address(server, group.raft.leader));
    json_put_bool(root, "has_quorum", group.raft.has_quorum);
    json_put_u64(root, "applied", group.raft.applied);
    json_put_u64(root, "commit", group.raft.commit);
    json_put_u64(root, "leader_commit", group.raft.leader_commit);
    json_put_u64(root, "replay_left", group.replay_left);
    json_put_string(root, "digests", describe_digests(group.digests));
}

static void respond_verbose(struct exchange *exchange, const struct health *health)
{
    const struct node_readiness *readiness = &health->readiness;
    json_t *root = json_object();
    json_put_bool(root, "ready", readiness->is_ready);
    json_put_string(root, "stage", describe_stage(health->node.stage));
    if (!readiness->is_ready) json_put_string(root, "reason", readiness->reason);

    json_put_groups(root, "without_leader", readiness->without_leader);
    json_put_groups(root, "catching_up", readiness->catching_up);
    json_put_groups(root, "not_voting", readiness->not_voting);
    json_put_groups(root, "damaged", readiness->damaged);
    put_group(root, exchange->server, health);

    json_put_string(root, "space", describe_space(health->node.space_lack));
    json_put_string(root, "warning", find_warning(exchange->server, &health->node));
    if (exchange->server->tokens.state == TOKENS_UNCONFIRMED) {
        json_put_string(root, "tokens", TOKENS_UNCONFIRMED_TEXT);
    }
    struct node_tolerance tolerance;
    if (node_get_tolerance(exchange->server->node, &tolerance)) {
        json_put_i64(root, "can_lose", tolerance.quorum.can_lose);
    }

    respond_document(exchange, readiness->is_ready ? 200 : 503, root);
}

/* Adds a line with the numbers of the groups, unless the set is empty. */
static void add_groups(struct text *text, const char *label, uint64_t groups)
{
    if (groups == 0) return;
    text_add_string(text, label);
    for (raft_group group = 0; group < NODE_GROUPS_MAX; group++) {
        if ((groups >> group & 1) != 0) text_printf(text, " %u", group);
    }
    text_add_string(text, "\n");
}

void readyz_serve(struct exchange *exchange)
{
    struct query_param verbose = {.name = "verbose"};
    if (!exchange_expect_get(exchange, &verbose, 1)) return;

    struct health health;
    get_health(exchange->server, &health);
    if (verbose.is_present) {
        respond_verbose(exchange, &health);
        return;
    }

    const struct node_readiness *readiness = &health.readiness;
    struct text text = text_make(exchange->pool, NODE_TEXT_BYTES);
    if (readiness->is_ready) {
        const char *warning = find_warning(exchange->server, &health.node);
        text_add_string(&text, "ready\n");
        if (warning != NULL) text_printf(&text, "%s\n", warning);
        add_groups(&text, "groups without a leader:", readiness->without_leader);
        add_groups(&text, "groups whose table here is damaged:", readiness->damaged);
        add_groups(&text, "groups whose replica here lags or does not vote:",
                   readiness->catching_up | readiness->not_voting);
    } else {
        const char *warning = describe_security_warning(exchange->server, &health.node);
        text_printf(&text, "not ready: %s\n", readiness->reason);
        if (warning != NULL) text_printf(&text, "%s\n", warning);
    }

    respond(exchange, readiness->is_ready ? 200 : 503, bytes_of("text/plain; charset=utf-8"),
            text_bytes(&text));
}
