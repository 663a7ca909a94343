/* call.c - finds the handler of a call, decodes its request, and sends its response or error. */

#include "call.h"

#define GRPC_TYPE "application/grpc"
#define RESPONSE_BYTES 512u      /* the initial capacity of a response */
#define START_NS 10'000'000'000u /* the time in which a node that has started usually gets ready */

struct method {
    const char *grpc_path;
    const char *gateway_name; /* the path after /v3/, or NULL if the gateway lacks the call */
    const ProtobufCMessageDescriptor *request_type;
    void (*serve)(struct etcd_call *call);
    bool is_stream;        /* true if the client sends a stream of requests */
    bool is_server_stream; /* true if a single request gets a stream of responses */
    /* True if the call needs no token, because clients send it before they have one. */
    bool is_public;
    bool is_health_check; /* true if the call needs neither TLS nor a replica */
};

#define METHOD(grpc, gateway, type, handler)                                                 \
    .grpc_path = grpc, .gateway_name = gateway, .request_type = &etcd__##type##__descriptor, \
    .serve = handler

static const struct method methods[] = {
    {METHOD("/etcdserverpb.KV/Range", "kv/range", range_request, serve_range)},
    {METHOD("/etcdserverpb.KV/Put", "kv/put", put_request, serve_put)},
    {METHOD("/etcdserverpb.KV/Txn", "kv/txn", txn_request, serve_txn)},
    {METHOD("/etcdserverpb.KV/DeleteRange", "kv/deleterange", delete_request, serve_delete)},
    {METHOD("/etcdserverpb.KV/Compact", "kv/compaction", compact_request, serve_compact)},
    {METHOD("/etcdserverpb.KV/RangeStream", NULL, range_request, serve_range_stream),
     .is_server_stream = true},
    {METHOD("/etcdserverpb.Watch/Watch", "watch", watch_request, serve_watch), .is_stream = true},
    {METHOD("/etcdserverpb.Lease/LeaseGrant", "lease/grant", grant_request, serve_grant)},
    {METHOD("/etcdserverpb.Lease/LeaseKeepAlive", "lease/keepalive", lease_id, serve_keep_alive),
     .is_stream = true},
    {METHOD("/etcdserverpb.Lease/LeaseRevoke", "lease/revoke", lease_id, serve_revoke)},
    {METHOD("/etcdserverpb.Lease/LeaseRevoke", "kv/lease/revoke", lease_id, serve_revoke)},
    {METHOD("/etcdserverpb.Lease/LeaseTimeToLive", "lease/timetolive", time_to_live_request,
            serve_time_to_live)},
    {METHOD("/etcdserverpb.Lease/LeaseTimeToLive", "kv/lease/timetolive", time_to_live_request,
            serve_time_to_live)},
    {METHOD("/etcdserverpb.Lease/LeaseLeases", "lease/leases", empty, serve_leases)},
    {METHOD("/etcdserverpb.Lease/LeaseLeases", "kv/lease/leases", empty, serve_leases)},
    {METHOD("/v3lockpb.Lock/Lock", "lock/lock", lock_request, serve_lock)},
    {METHOD("/v3lockpb.Lock/Unlock", "lock/unlock", unlock_request, serve_unlock)},
    {METHOD("/v3electionpb.Election/Campaign", "election/campaign", campaign_request,
            serve_campaign)},
    {METHOD("/v3electionpb.Election/Proclaim", "election/proclaim", proclaim_request,
            serve_proclaim)},
    {METHOD("/v3electionpb.Election/Leader", "election/leader", leader_request, serve_leader)},
    {METHOD("/v3electionpb.Election/Observe", "election/observe", leader_request, serve_observe),
     .is_server_stream = true},
    {METHOD("/v3electionpb.Election/Resign", "election/resign", resign_request, serve_resign)},
    {METHOD("/etcdserverpb.Cluster/MemberList", "cluster/member/list", empty, serve_members),
     .is_public = true},
    {METHOD("/etcdserverpb.Maintenance/Status", "maintenance/status", empty, serve_status)},
    {METHOD("/etcdserverpb.Maintenance/Alarm", "maintenance/alarm", alarm_request, serve_alarm)},
    {METHOD("/etcdserverpb.Maintenance/Defragment", "maintenance/defragment", empty,
            serve_defragment)},
    {METHOD("/etcdserverpb.Maintenance/Snapshot", "maintenance/snapshot", empty, serve_snapshot),
     .is_server_stream = true},
    {METHOD("/etcdserverpb.Maintenance/MoveLeader", "maintenance/transfer-leadership",
            move_leader_request, serve_move_leader)},
    {METHOD("/grpc.health.v1.Health/Check", NULL, health_request, serve_health_check),
     .is_public = true, .is_health_check = true},
    {METHOD("/grpc.health.v1.Health/Watch", NULL, health_request, serve_health_watch),
     .is_server_stream = true, .is_public = true, .is_health_check = true},
    {METHOD("/etcdserverpb.Auth/Authenticate", "auth/authenticate", authenticate_request,
            serve_authenticate),
     .is_public = true},
    {METHOD("/etcdserverpb.Auth/AuthEnable", "auth/enable", empty, serve_auth_enable)},
    {METHOD("/etcdserverpb.Auth/AuthDisable", "auth/disable", empty, serve_auth_disable)},
    {METHOD("/etcdserverpb.Auth/AuthStatus", "auth/status", empty, serve_auth_status),
     .is_public = true},
    {METHOD("/etcdserverpb.Auth/UserAdd", "auth/user/add", user_add_request, serve_user_add)},
    {METHOD("/etcdserverpb.Auth/UserGet", "auth/user/get", name_request, serve_user_get)},
    {METHOD("/etcdserverpb.Auth/UserList", "auth/user/list", empty, serve_user_list)},
    {METHOD("/etcdserverpb.Auth/UserDelete", "auth/user/delete", name_request, serve_user_delete)},
    {METHOD("/etcdserverpb.Auth/UserChangePassword", "auth/user/changepw", password_request,
            serve_change_password)},
    {METHOD("/etcdserverpb.Auth/UserGrantRole", "auth/user/grant", grant_role_request,
            serve_grant_role)},
    {METHOD("/etcdserverpb.Auth/UserRevokeRole", "auth/user/revoke", revoke_role_request,
            serve_revoke_role)},
    {METHOD("/etcdserverpb.Auth/RoleAdd", "auth/role/add", name_request, serve_role_add)},
    {METHOD("/etcdserverpb.Auth/RoleGet", "auth/role/get", role_request, serve_role_get)},
    {METHOD("/etcdserverpb.Auth/RoleList", "auth/role/list", empty, serve_role_list)},
    {METHOD("/etcdserverpb.Auth/RoleDelete", "auth/role/delete", role_request, serve_role_delete)},
    {METHOD("/etcdserverpb.Auth/RoleGrantPermission", "auth/role/grant", grant_permission_request,
            serve_grant_permission)},
    {METHOD("/etcdserverpb.Auth/RoleRevokePermission", "auth/role/revoke",
            revoke_permission_request, serve_revoke_permission)},
};

static const struct method *find_grpc_method(struct bytes path)
{
    for (size_t i = 0; i < TL_COUNT_OF(methods); i++) {
        if (text_is(path, methods[i].grpc_path)) return &methods[i];
    }
    return NULL;
}

/* Returns a gateway path without its version, such as /v3/. */
static struct bytes gateway_name_of(struct bytes path)
{
    const uint8_t *slash = memchr(path.data + 1, '/', path.count - 1);
    return bytes_skip(path, slash != NULL ? (size_t)(slash - path.data) + 1 : path.count);
}

/* Returns the method of a request, or NULL. */
static const struct method *find_method(const struct exchange *exchange)
{
    if (etcd_is_grpc(exchange)) return find_grpc_method(exchange->path);
    struct bytes name = gateway_name_of(exchange->path);
    for (size_t i = 0; i < TL_COUNT_OF(methods); i++) {
        if (methods[i].gateway_name != NULL && text_is(name, methods[i].gateway_name))
            return &methods[i];
    }
    return NULL;
}

bool etcd_has_grpc_call(struct bytes path)
{
    return find_grpc_method(path) != NULL;
}

bool etcd_is_health_check(struct bytes path)
{
    const struct method *method = find_grpc_method(path);
    return method != NULL && method->is_health_check;
}

static bool is_auth(const struct method *method)
{
    return method != NULL &&
           bytes_have_prefix(bytes_of(method->grpc_path), bytes_of("/etcdserverpb.Auth/"));
}

bool etcd_is_auth(const struct exchange *exchange)
{
    return is_auth(find_method(exchange));
}

bool etcd_reports_refusal(const struct exchange *exchange, enum refusal refusal)
{
    /* A token that etcd has issued is refused for its form. */
    bool needs_login = refusal == REFUSAL_TICKET_ENDED || refusal == REFUSAL_CREDENTIAL;
    const struct method *method =
        needs_login && etcd_is_grpc(exchange) ? find_method(exchange) : NULL;
    return method != NULL && method->serve == serve_watch;
}

bool etcd_is_never_repeated(const struct exchange *exchange)
{
    const struct method *method = etcd_is_grpc(exchange) ? find_method(exchange) : NULL;
    return method != NULL && method->serve == serve_range_stream;
}

bool etcd_must_fail_finally(const struct exchange *exchange)
{
    const struct http_server *server = exchange->server;
    const struct method *method = etcd_is_grpc(exchange) ? find_method(exchange) : NULL;
    return method != NULL && method->serve == serve_snapshot && server->state == SERVER_OPEN &&
           clock_boottime_ns() >= server->opened_ns + START_NS;
}

bool etcd_is_public(const struct exchange *exchange)
{
    const struct method *method = find_method(exchange);
    return method != NULL ? method->is_public : etcd_is_grpc(exchange);
}

/* An unknown call may be a stream, whose client waits for a response before it ends its request. */
bool etcd_streams_body(const struct http_request *request, struct bytes path)
{
    if (!request_is_grpc(request)) return false;
    const struct method *method = find_grpc_method(path);
    return method == NULL || method->is_stream;
}

bool etcd_is_grpc(const struct exchange *exchange)
{
    return exchange->is_grpc;
}

/* ---- metrics ---- */

static_assert(TL_COUNT_OF(methods) <= GRPC_METHODS_MAX, "each method has its counters");

/* Returns the counters of a method. The rows for further gateway names of a method follow its first
 * row, and share the counters of that row. */
static struct method_counters *counters_of(struct http_counters *counters,
                                           const struct method *method)
{
    while (method > methods && strcmp(method[-1].grpc_path, method->grpc_path) == 0) method--;
    return &counters->etcd_methods[method - methods];
}

void etcd_counters_init(struct http_counters *counters)
{
    for (size_t i = 0; i < TL_COUNT_OF(methods); i++) {
        struct method_counters *each = counters_of(counters, &methods[i]);
        each->path = methods[i].grpc_path;
        each->type = methods[i].is_server_stream ? "server_stream" : "unary";
        if (methods[i].is_stream) each->type = "bidi_stream";
    }
}

void etcd_count_start(struct exchange *exchange)
{
    const struct method *method = find_method(exchange);
    if (method == NULL) return;
    exchange->method_counters = counters_of(&exchange->server->counters, method);
    exchange->method_counters->started_count++;
}

/* Counts the end of a call. exchange_deinit() counts the calls that get no response. */
static void count_end(struct exchange *exchange, enum grpc_code code)
{
    exchange->server->counters.etcd_calls[code]++;
    struct method_counters *counters = TL_TAKE(&exchange->method_counters);
    if (counters == NULL) return;
    bool is_canceled = exchange->is_client_gone && code != GRPC_OK;
    counters->ended[is_canceled ? GRPC_CODE_CANCELED : (uint32_t)code]++;

    /* The wait for a lock says nothing about the node, and would raise etcd's alert. */
    if (exchange->is_unlimited || strcmp(counters->type, "unary") != 0) return;
    histogram_add(&counters->duration_us, (clock_boottime_ns() - exchange->begun_ns) / 1000u);
}

/* ---- responses ---- */

/* Converts the content of a JSON string, which has no control characters, to the percent-encoding
 * of gRPC. */
static struct bytes encode_message(struct exchange *exchange, const char *message)
{
    struct text text = text_make(exchange->pool, strlen(message) + 1);
    for (const uint8_t *at = (const uint8_t *)message; *at != '\0'; at++) {
        if (*at == '\\' && at[1] != '\0') at++;
        if (*at == '%' || *at > '~') {
            text_printf(&text, "%%%02X", *at);
        } else {
            text_add(&text, bytes_make(at, 1));
        }
    }
    return text_bytes(&text);
}

const struct http_field *call_conclude(struct exchange *exchange, struct etcd_error error,
                                       uint32_t *out_count)
{
    static const char *const codes[GRPC_CODES_COUNT] = {
        "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15", "16"};
    count_end(exchange, error.code);
    *out_count = 0;
    if (!etcd_is_grpc(exchange)) return NULL;
    /* Count and audit by the gRPC code, because the HTTP status is always 200. GRPC_UNKNOWN, such
     * as an election without a leader, is no failure of the node, nor is a client's deadline. */
    if (error.code != GRPC_UNKNOWN && error.code != GRPC_DEADLINE_EXCEEDED)
        respond_count_error(exchange, grpc_http_status(error.code));
    exchange_audit(exchange, grpc_http_status(error.code));

    struct http_field *fields = exchange_alloc(exchange, 2 * sizeof *fields);
    fields[0] = (struct http_field){bytes_of("grpc-status"), bytes_of(codes[error.code])};
    *out_count = 1;
    if (error.code != GRPC_OK) {
        fields[(*out_count)++] =
            (struct http_field){bytes_of("grpc-message"), encode_message(exchange, error.text)};
    }
    return fields;
}

/* Responds with an error. In gRPC that is a response without a body, which carries the trailer
 * fields in its headers. */
static void respond_error(struct exchange *exchange, struct etcd_error error)
{
    uint32_t count;
    const struct http_field *fields = call_conclude(exchange, error, &count);
    exchange->is_position_hidden = true;
    if (fields != NULL) {
        for (uint32_t i = 0; i < count; i++) {
            respond_field(exchange, fields[i].name, fields[i].value);
        }
        respond(exchange, 200, bytes_of(GRPC_TYPE), bytes_make(NULL, 0));
        return;
    }
    struct text text = text_make(exchange->pool, RESPONSE_BYTES);
    json_begin_document(&text);
    json_write_plain(&text, "error", error.text);
    json_write_plain(&text, "message", error.text);
    json_write_u64(&text, "code", error.code);
    json_end_object(&text);
    respond_json(exchange, grpc_http_status(error.code), &text);
}

void etcd_respond_failure(struct exchange *exchange, const struct failure *failure)
{
    struct etcd_error error = etcd_error_of_failure(exchange, failure);
    if (error.code == GRPC_UNAVAILABLE && etcd_must_fail_finally(exchange)) {
        error.code = GRPC_FAILED_PRECONDITION;
        if (failure->status >= 500) error.text = failure->message;
    }
    respond_error(exchange, error);
}

void call_fail(struct etcd_call *call, enum etcd_status status)
{
    if (status == ETCD_NOT_EXECUTED && etcd_must_fail_finally(call->exchange))
        status = ETCD_BACKUP_QUORUM;
    respond_error(call->exchange, etcd_error_of(call->exchange, status));
}

void call_fail_with(struct etcd_call *call, enum tl_err err)
{
    etcd_respond_failure(call->exchange, failure_of_err(err));
}

/* Splits the text at the splices, and interleaves the pieces with the spliced ranges. Returns the
 * number of parts, none of which is empty. */
static uint32_t join(struct bytes text, const struct splices *splices, struct bytes *out_parts)
{
    uint32_t count = 0;
    size_t at = 0;
    for (uint32_t i = 0; i <= splices->count; i++) {
        size_t end = i < splices->count ? splices->all[i].at : text.count;
        if (end > at) out_parts[count++] = bytes_make(text.data + at, end - at);
        if (i < splices->count) out_parts[count++] = splices->all[i].bytes;
        at = end;
    }
    return count;
}

void call_respond(struct etcd_call *call, const void *response)
{
    static const uint8_t prefix[GRPC_PREFIX_BYTES];
    struct exchange *exchange = call->exchange;
    bool is_grpc = call->encoding == ENCODING_PROTOBUF;
    struct text text = text_make(exchange->pool, RESPONSE_BYTES);
    struct splices splices;
    splices.count = 0;
    if (is_grpc) text_add(&text, bytes_make(prefix, sizeof prefix));
    if (call->is_wrapped) {
        message_add_result(&text, response, &splices);
    } else {
        message_add(&text, call->encoding, response, &splices);
    }

    size_t bytes = text.count;
    for (uint32_t i = 0; i < splices.count; i++) bytes += splices.all[i].bytes.count;
    if (is_grpc) put_u32_be((uint8_t *)text.data + 1, (uint32_t)(bytes - GRPC_PREFIX_BYTES));
    if (is_grpc) exchange->server->counters.grpc_sent_bytes += bytes;
    struct bytes *parts = exchange_alloc(exchange, (2 * splices.count + 1) * sizeof *parts);
    uint32_t parts_count = join(text_bytes(&text), &splices, parts);

    /* The text is small and needs no reservation; the rows have been reserved already. */
    exchange->decoded_bytes += text.capacity;
    exchange->trailers =
        call_conclude(exchange, etcd_error_of(exchange, ETCD_OK), &exchange->trailers_count);
    respond_parts(exchange, 200, is_grpc ? GRPC_TYPE : "application/json", parts, parts_count);
}

/* ---- what handlers share ---- */

void *call_new(const struct etcd_call *call, const ProtobufCMessageDescriptor *type)
{
    void *message = exchange_alloc(call->exchange, type->sizeof_message);
    protobuf_c_message_init(type, message);
    return message;
}

Etcd__Header *call_header(struct etcd_call *call, uint64_t revision)
{
    const struct http_server *server = call->exchange->server;
    const struct group_state *state = node_applied_state(server->node, NODE_DATA_GROUP);
    etcd__header__init(&call->header);
    call->header.cluster_id = server->cluster_number;
    call->header.member_id = node_self(server->node);
    call->header.revision = (int64_t)revision;
    call->header.raft_term = state != NULL ? state->term : 0;
    return &call->header;
}

Etcd__Header *call_local_header(struct etcd_call *call)
{
    return call_header(call, etcd_can_read_locally(call->exchange) ? call_revision(call) : 0);
}

uint64_t call_revision(const struct etcd_call *call)
{
    return node_applied_revision(call->exchange->server->node, NODE_DATA_GROUP);
}

bool call_hold(struct etcd_call *call, size_t *counted_bytes, size_t bytes)
{
    struct exchange *exchange = call->exchange;
    if (bytes == *counted_bytes) return true;
    if (!exchange_reserve_growth(exchange, *counted_bytes, bytes)) return false;
    exchange->decoded_bytes = exchange->decoded_bytes - *counted_bytes + bytes;
    *counted_bytes = bytes;
    exchange->protocol->count(exchange);
    return true;
}

static void on_exchange_written(struct exchange *exchange, enum tl_err err,
                                const struct kv_result *result)
{
    struct etcd_call *call = call_of(exchange);
    if (err != TL_OK) {
        call_fail_with(call, err);
    } else if (result->status == KV_READ_ONLY) {
        struct failure failure = *failure_of_result(exchange, result);
        failure.is_unknown = call->has_written;
        etcd_respond_failure(exchange, &failure);
    } else if (result->status == KV_NO_LEASE || result->status == KV_NOT_OWNER) {
        call_fail(call, result->status == KV_NO_LEASE ? ETCD_NO_LEASE : ETCD_DENIED);
    } else {
        call->has_written = true;
        call->on_written(call, result);
    }
}

void call_write(struct etcd_call *call, struct command *command, call_on_written on_written)
{
    call->on_written = on_written;
    exchange_write_in(call->exchange, NODE_DATA_GROUP, command, on_exchange_written);
}

/* ---- requests ---- */

void *call_decode(const struct etcd_call *call, struct bytes source, struct message_arena *arena,
                  enum etcd_status *out_status)
{
    bool is_json = call->encoding == ENCODING_JSON;
    const struct http_server_options *options = &call->exchange->server->options;
    arena->blocks_max = MESSAGE_BLOCKS_PER_OP * options->txn_ops_max;
    if (!is_json)
        call->exchange->server->counters.grpc_received_bytes += GRPC_PREFIX_BYTES + source.count;

    /* The limit applies to the size in protobuf, which for JSON is known only after decoding. */
    *out_status = ETCD_TOO_LARGE;
    if (!is_json && source.count > options->request_bytes_max) return NULL;
    ProtobufCMessage *request = message_decode(call->request_type, call->encoding, source, arena);
    if (request != NULL) {
        bool is_large = source.count > options->request_bytes_max &&
                        protobuf_c_message_get_packed_size(request) > options->request_bytes_max;
        return is_large ? NULL : request;
    }

    if (!arena->is_exhausted) {
        *out_status = is_json ? ETCD_BAD_JSON : ETCD_BAD_PROTOBUF;
    } else if (call->request_type == &etcd__txn_request__descriptor) {
        *out_status = ETCD_TOO_MANY_OPS;
    }
    return NULL;
}

static enum etcd_status decode_request(struct etcd_call *call, bool is_stream)
{
    struct exchange *exchange = call->exchange;
    struct bytes body = exchange->request.body;
    if (call->encoding == ENCODING_PROTOBUF) {
        if (body.count < GRPC_PREFIX_BYTES ||
            get_u32_be(body.data + 1) != body.count - GRPC_PREFIX_BYTES) {
            return ETCD_BAD_PROTOBUF;
        }
        if (body.data[0] != 0) return ETCD_COMPRESSED;
        body = bytes_skip(body, GRPC_PREFIX_BYTES);
    } else if (is_stream) {
        body = json_split_first(body, &call->unread);
    }

    if (!exchange_reserve(exchange, body.count)) return ETCD_OVERLOADED;
    struct message_arena arena = {.pool = exchange->pool};
    enum etcd_status status;
    call->request = call_decode(call, body, &arena, &status);
    bool is_allowed = exchange_reserve(exchange, arena.bytes);
    exchange->decoded_bytes += arena.bytes; /* counted even if refused, because the pool keeps it */
    exchange->protocol->count(exchange);
    if (call->request == NULL) return status;
    return is_allowed ? ETCD_OK : ETCD_OVERLOADED;
}

/* Returns the error of a call that is not implemented. It names the command that replaces the call,
 * if there is such a command. */
static enum etcd_status refuse_unknown(const struct exchange *exchange)
{
    static const struct {
        const char *grpc_prefix;
        const char *gateway_prefix;
        enum etcd_status status;
    } calls[] = {
        {"/etcdserverpb.Maintenance/Hash", "maintenance/hash", ETCD_USE_VERIFY},
        {"/etcdserverpb.Cluster/Member", "cluster/member/", ETCD_USE_MEMBERS},
    };
    bool is_grpc = etcd_is_grpc(exchange);
    struct bytes name = is_grpc ? exchange->path : gateway_name_of(exchange->path);
    for (size_t i = 0; i < TL_COUNT_OF(calls); i++) {
        const char *prefix = is_grpc ? calls[i].grpc_prefix : calls[i].gateway_prefix;
        if (bytes_have_prefix(name, bytes_of(prefix))) return calls[i].status;
    }
    return ETCD_NO_CALL;
}

/* Returns why this node cannot serve the call, or ETCD_OK. Only a local replica can serve reads at
 * a revision, so a node without one returns an error that makes the client try another node. */
static enum etcd_status admit(const struct exchange *exchange, const struct method *method)
{
    struct http_server *server = exchange->server;
    if (!etcd_is_grpc(exchange) && etcd_has_grpc_call(exchange->path)) return ETCD_NOT_GRPC;
    if (method == NULL) return refuse_unknown(exchange);
    if (method->is_health_check) return ETCD_OK;
    if (is_auth(method) && http_has_cluster(server)) return ETCD_OK;
    if (http_is_sharded(server)) return ETCD_SHARDED;
    return http_has_cluster(server) && !exchange_is_elsewhere(exchange) ? ETCD_OK
                                                                        : ETCD_NOT_EXECUTED;
}

/* Repeats a call whose reads have been logged. Its request is decoded, and its deadline runs. */
static void serve_again(struct exchange *exchange)
{
    const struct method *method = find_method(exchange);
    enum etcd_status status = admit(exchange, method);
    if (status == ETCD_OK) {
        method->serve(call_of(exchange));
    } else {
        call_fail(call_of(exchange), status);
    }
}

void etcd_serve(struct exchange *exchange)
{
    if (!exchange_expect_post(exchange)) return;

    const struct method *method = find_method(exchange);
    struct etcd_call *call = exchange_create_state(exchange, sizeof *call);
    *call = (struct etcd_call){
        .exchange = exchange,
        .encoding = etcd_is_grpc(exchange) ? ENCODING_PROTOBUF : ENCODING_JSON,
    };
    exchange->is_position_hidden = true;
    exchange->serve = serve_again;
    exchange->is_head_minimal = call->encoding == ENCODING_PROTOBUF;

    enum etcd_status status = call_start_deadline(call);
    if (status == ETCD_OK) status = admit(exchange, method);
    if (status == ETCD_OK) {
        call->request_type = method->request_type;
        /* The handler of a gRPC stream reads all requests itself, as they arrive. */
        if (!method->is_stream || call->encoding == ENCODING_JSON)
            status = decode_request(call, method->is_stream);
    }

    if (status == ETCD_OK) {
        method->serve(call);
    } else {
        call_fail(call, status);
    }
}
