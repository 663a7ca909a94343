/* cluster.c - the calls MemberList, Status, Alarm, Defragment and MoveLeader, and /version. */

#include "call.h"

/* etcd's Go client 3.8 with RejectOldCluster requires 3.7.0, whose only new call is RangeStream.
 * kubeadm (3.5.24) and the API server (3.5.13) test for patch releases with certain fixes, so the
 * patch number is a recent one. */
#define ETCD_VERSION "3.7.1"
#define URL_BYTES (ADDRESS_BYTES_MAX + 16u)

/* Returns a list with the single URL SCHEME://ADDRESS. */
static char **make_url(struct etcd_call *call, const char *scheme, const char *address)
{
    char **list = exchange_alloc(call->exchange, sizeof *list + URL_BYTES);
    *list = (char *)(list + 1);
    (void)text_format(*list, URL_BYTES, "%s://%s", scheme, address);
    return list;
}

void serve_members(struct etcd_call *call)
{
    struct node_status status;
    node_get_status(call->exchange->server->node, &status);

    Etcd__Member members[CLUSTER_MEMBERS_MAX];
    Etcd__Member *list[CLUSTER_MEMBERS_MAX];
    for (uint32_t i = 0; i < status.members_count; i++) {
        Etcd__Member *member = list[i] = &members[i];
        etcd__member__init(member);
        member->id = store_id_raft(&status.members[i].store_id);
        member->name = status.members[i].address;
        member->n_peerurls = member->n_clienturls = 1;
        member->peerurls = make_url(call, "trilith", status.members[i].peer_address);
        member->clienturls =
            make_url(call, call->exchange->request.tls != NULL ? "https" : "http", member->name);
        member->islearner =
            status.member_roles[i] != MEMBER_ACTIVE || status.members[i].is_non_voting;
    }

    Etcd__MembersResponse response = ETCD__MEMBERS_RESPONSE__INIT;
    response.header = call_header(call, 0);
    response.n_members = status.members_count;
    response.members = list;
    call_respond(call, &response);
}

/* Serves Status. After a crash the replica's revision may be far below that of its log. Operators
 * compare the revisions of survivors, so the call fails until the replica has caught up. */
void serve_status(struct etcd_call *call)
{
    if (!etcd_can_read_locally(call->exchange)) {
        call_fail(call, ETCD_NOT_CAUGHT_UP);
        return;
    }

    struct node_group_status status;
    node_get_group_status(call->exchange->server->node, NODE_DATA_GROUP, &status);
    struct node_status node;
    node_get_status(call->exchange->server->node, &node);

    char *errors[] = {(char *)"etcdserver: no leader"};
    Etcd__DowngradeInfo no_downgrade = ETCD__DOWNGRADE_INFO__INIT;
    Etcd__StatusResponse response = ETCD__STATUS_RESPONSE__INIT;
    response.header = call_header(call, status.state.revision);
    response.version = (char *)ETCD_VERSION;
    response.dbsize = (int64_t)status.file_bytes;
    response.dbsizeinuse = (int64_t)status.map_used_bytes;
    response.leader = status.raft.lacks_leader ? RAFT_ID_NONE : status.raft.leader;
    response.raftindex = status.raft.commit;
    response.raftterm = status.raft.term;
    response.raftappliedindex = status.state.index;
    response.n_errors = status.raft.lacks_leader ? 1 : 0;
    response.errors = errors;
    response.storageversion = (char *)ETCD_CLUSTER_VERSION;
    response.dbsizequota = (int64_t)node.map_limit_bytes;
    response.downgradeinfo = &no_downgrade;
    call_respond(call, &response);
}

/* Serves Alarm. A node refuses writes only while it lacks space, so there is never an alarm to list
 * or to clear. */
void serve_alarm(struct etcd_call *call)
{
    const Etcd__AlarmRequest *request = call->request;
    if (request->action == ETCD__ALARM_REQUEST__ACTION__ACTIVATE) {
        call_fail(call, ETCD_NO_CALL);
        return;
    }
    Etcd__HeaderResponse response = ETCD__HEADER_RESPONSE__INIT;
    response.header = call_local_header(call);
    call_respond(call, &response);
}

/* Responds to Defragment when the rewrite of the table has ended. */
static void await_defrag(struct exchange *exchange)
{
    struct etcd_call *call = call_of(exchange);
    struct node_status status;
    node_get_status(exchange->server->node, &status);
    if (exchange->server->state != SERVER_OPEN) {
        call_fail(call, ETCD_UNKNOWN);
    } else if (status.defrag.is_running) {
        exchange_sleep(exchange, await_defrag);
    } else if (status.defrag.error[0] != '\0') {
        call_fail(call, ETCD_DEFRAG_FAILED);
    } else {
        Etcd__HeaderResponse response = ETCD__HEADER_RESPONSE__INIT;
        response.header = call_local_header(call);
        call_respond(call, &response);
    }
}

/* Audits a call that maintains the node, and returns whether the caller may make it. Otherwise it
 * responds with an error. The scripts that make such calls also call Compact, so they need the same
 * right. */
static bool authorize_maintenance(struct exchange *exchange)
{
    const struct scan_range all_keys = {};
    exchange_begin_audit(exchange, !exchange_allows_range(exchange, RIGHT_WRITE, &all_keys));
    return exchange_authorize_range(exchange, RIGHT_WRITE, &all_keys);
}

/* Serves Defragment. If a rewrite is already running, the call shares its outcome. */
void serve_defragment(struct etcd_call *call)
{
    struct exchange *exchange = call->exchange;
    if (!authorize_maintenance(exchange)) return;
    struct node_status status;
    node_get_status(exchange->server->node, &status);
    enum tl_err err =
        status.defrag.is_running ? TL_OK : node_defrag(exchange->server->node, NODE_DATA_GROUP);
    if (err == TL_OK) {
        exchange_sleep(exchange, await_defrag);
    } else {
        call_fail(call, err == TL_ERR_NO_SPACE ? ETCD_NO_SPACE : ETCD_NOT_EXECUTED);
    }
}

static void on_leader_moved(struct exchange *exchange, enum tl_err err)
{
    struct etcd_call *call = call_of(exchange);
    const struct node_leader_transfer_report *report = &exchange->transfer->report;
    if (err != TL_OK) {
        call_fail_with(call, err);
    } else if (report->refusal != NULL) {
        const struct failure failure = {
            .status = 409, .code = report->refusal_code, .message = report->refusal};
        etcd_respond_failure(exchange, &failure);
    } else {
        Etcd__HeaderResponse response = ETCD__HEADER_RESPONSE__INIT;
        response.header = call_local_header(call);
        call_respond(call, &response);
    }
}

void serve_move_leader(struct etcd_call *call)
{
    struct exchange *exchange = call->exchange;
    const Etcd__MoveLeaderRequest *request = call->request;
    if (!authorize_maintenance(exchange)) return;
    const struct member *target = node_member(exchange->server->node, request->targetid);
    if (target == NULL) {
        call_fail(call, ETCD_BAD_TRANSFEREE);
        return;
    }

    struct node_leader_transfer *transfer = exchange_alloc(exchange, sizeof *transfer);
    *transfer = (struct node_leader_transfer){.group = NODE_DATA_GROUP};
    (void)text_format(transfer->address, sizeof transfer->address, "%s", target->address);
    exchange_transfer(exchange, transfer, on_leader_moved);
}

/* ---- GET /version ---- */

constexpr size_t VERSION_BYTES = 96;

void etcd_version_serve(struct exchange *exchange)
{
    if (exchange->method != METHOD_GET && exchange->method != METHOD_HEAD) {
        respond_method(exchange, "GET, HEAD");
        return;
    }
    struct text text = text_make(exchange->pool, VERSION_BYTES);
    json_begin_document(&text);
    json_write_plain(&text, "etcdserver", ETCD_VERSION);
    json_write_plain(&text, "etcdcluster", ETCD_CLUSTER_VERSION);
    json_write_plain(&text, "storage", ETCD_CLUSTER_VERSION);
    json_end_object(&text);
    respond_json(exchange, 200, &text);
}
