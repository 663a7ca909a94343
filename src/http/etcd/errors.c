/* errors.c - translates Trilith's failures into the errors that etcd's clients know. */

#include "call.h"

/* etcd's Go client retries a write on another endpoint only if the error has this text. */
#define RETRY_TEXT "there is no connection available"

bool etcd_requires_leader(const struct exchange *exchange)
{
    for (size_t i = 0; i < exchange->request.fields_count; i++) {
        if (text_is(exchange->request.fields[i].name, "hasleader")) return true;
    }
    return false;
}

bool etcd_lacks_leader(const struct http_server *server)
{
    if (server->state != SERVER_OPEN || server->tokens.state == TOKENS_WAITING) return false;
    if (node_applied_state(server->node, NODE_DATA_GROUP) == NULL) return false;
    struct node_group_status status;
    node_get_group_status(server->node, NODE_DATA_GROUP, &status);
    return status.raft.lacks_leader;
}

/* Returns whether a client concludes from the error that its request had no effect. */
static bool promises_no_effect(enum etcd_status status)
{
    return status == ETCD_NOT_EXECUTED || status == ETCD_OVERLOADED || status == ETCD_NO_SPACE ||
           status == ETCD_COMPACTED;
}

struct etcd_error etcd_error_of(const struct exchange *exchange, enum etcd_status status)
{
    static const struct etcd_error errors[] = {
#define ETCD_ERROR_ROW(name, code, text) [name] = {code, text},
        ETCD_ERROR_LIST(ETCD_ERROR_ROW)
#undef ETCD_ERROR_ROW
    };
    const struct etcd_call *call = call_of(exchange);
    bool has_written = call != NULL && call->has_written;
    if (call != NULL && call->is_overdue && promises_no_effect(status)) status = ETCD_DEADLINE;
    if (has_written && promises_no_effect(status)) status = ETCD_UNKNOWN;
    if (has_written && status == ETCD_RESPONSE_LARGE) status = ETCD_EXECUTED_LARGE;
    if (status == ETCD_DENIED && exchange_precedes_confirmation(exchange))
        status = ETCD_UNCONFIRMED;
    struct etcd_error error = errors[status];
    if (status == ETCD_NOT_EXECUTED && etcd_is_grpc(exchange) &&
        !(etcd_requires_leader(exchange) && etcd_lacks_leader(exchange->server))) {
        error.text = RETRY_TEXT;
    }
    return error;
}

/* Returns the error for a refused caller who has sent no token. A Go client repeats its call a
 * hundred times after ETCD_INVALID_TOKEN, which helps only if its certificate has expired, because
 * the next connection may present a new certificate. */
static struct etcd_error error_without_token(const struct exchange *exchange,
                                             const struct failure *failure)
{
    if (credentials_has_client_expired(exchange->request.tls))
        return etcd_error_of(exchange, ETCD_INVALID_TOKEN);
    if (failure == failure_of_refusal(REFUSAL_BAD_CERTIFICATE))
        return (struct etcd_error){GRPC_UNAUTHENTICATED, failure->message};
    bool is_nameless = failure == failure_of_refusal(REFUSAL_NO_TOKEN) ||
                       failure == failure_of_refusal(REFUSAL_NAMELESS_CERTIFICATE);
    return etcd_error_of(exchange, is_nameless ? ETCD_USER_EMPTY : ETCD_DENIED);
}

/* Returns the error for credentials that are refused. A Go client gives up its watches after any
 * code but GRPC_UNAVAILABLE, so that code is used where a new attempt can succeed. The text must
 * differ from etcd's too, because the client takes the code of a known text from its own table. */
static struct etcd_error error_of_refused_caller(const struct exchange *exchange,
                                                 const struct failure *failure)
{
    if (node_is_restoring(exchange->server->node)) {
        return (struct etcd_error){
            GRPC_UNAVAILABLE,
            "the credentials are not accepted, but the cluster still waits for a restore"};
    }
    if (exchange_denial_is_provisional(exchange, failure))
        return etcd_error_of(exchange, ETCD_UNCONFIRMED);
    if (failure == failure_of_refusal(REFUSAL_PASSWORD))
        return etcd_error_of(exchange, ETCD_AUTH_FAILED);
    if (failure == failure_of_refusal(REFUSAL_PASSWORD_CERTIFICATE))
        return (struct etcd_error){GRPC_INVALID_ARGUMENT, failure->message};
    if (claim_of(&exchange->request).authorizations_count == 0)
        return error_without_token(exchange, failure);

    /* The client logs in again before it opens the next stream. */
    struct etcd_error error = etcd_error_of(exchange, ETCD_INVALID_TOKEN);
    bool is_ticket = failure == failure_of_refusal(REFUSAL_TICKET_ENDED) ||
                     failure == failure_of_refusal(REFUSAL_TICKET_CERTIFICATE);
    if (is_ticket && exchange->stream != NULL && etcd_is_grpc(exchange))
        error.code = GRPC_UNAVAILABLE;
    return error;
}

/* A failure that an operator has to fix keeps its own message. */
struct etcd_error etcd_error_of_failure(const struct exchange *exchange,
                                        const struct failure *failure)
{
    if (failure->is_unknown) return etcd_error_of(exchange, ETCD_UNKNOWN);
    if (failure == failure_of_refusal(REFUSAL_NOT_ENABLED) ||
        strcmp(failure->code, "read_only") == 0)
        return (struct etcd_error){GRPC_FAILED_PRECONDITION, failure->message};

    /* A Go client logs in before each stream, and repeats that only after this code. */
    if (failure == failure_of_refusal(REFUSAL_LOGINS_FULL))
        return (struct etcd_error){GRPC_UNAVAILABLE, failure->message};

    if (failure == failure_of_refusal(REFUSAL_BACKUP_RIGHT) &&
        !exchange_precedes_confirmation(exchange))
        return etcd_error_of(exchange, ETCD_BACKUP_RIGHT);

    if (failure == failure_of_refusal(REFUSAL_AUDIT_LOG))
        return (struct etcd_error){GRPC_UNAVAILABLE, failure->message};

    switch (failure->status) {
    case 401:
        return error_of_refused_caller(exchange, failure);
    case 403:
    case 421:
        if (strcmp(failure->code, "forbidden") == 0) return etcd_error_of(exchange, ETCD_DENIED);
        return (struct etcd_error){GRPC_PERMISSION_DENIED, failure->message};
    case 405:
        return (struct etcd_error){GRPC_UNIMPLEMENTED, failure->message};
    case 413:
        return etcd_error_of(exchange, ETCD_TOO_LARGE);
    case 429:
        return etcd_error_of(exchange, ETCD_OVERLOADED);
    case 507:
        return etcd_error_of(exchange, ETCD_NO_SPACE);
    default:
        if (failure->status >= 500) return etcd_error_of(exchange, ETCD_NOT_EXECUTED);
        return (struct etcd_error){GRPC_INVALID_ARGUMENT, failure->message};
    }
}

int grpc_http_status(enum grpc_code code)
{
    static const int statuses[] = {
        [GRPC_OK] = 200,
        [GRPC_UNKNOWN] = 500,
        [GRPC_INVALID_ARGUMENT] = 400,
        [GRPC_DEADLINE_EXCEEDED] = 504,
        [GRPC_NOT_FOUND] = 404,
        [GRPC_PERMISSION_DENIED] = 403,
        [GRPC_RESOURCE_EXHAUSTED] = 429,
        [GRPC_FAILED_PRECONDITION] = 412,
        [GRPC_OUT_OF_RANGE] = 400,
        [GRPC_UNIMPLEMENTED] = 501,
        [GRPC_UNAVAILABLE] = 503,
        [GRPC_UNAUTHENTICATED] = 401,
    };
    static_assert(TL_COUNT_OF(statuses) == GRPC_CODES_COUNT, "the counters cover every code");
    return statuses[code];
}
