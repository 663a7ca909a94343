/* failure.c - errors and outcomes as clients see them. */

#include "failure.h"

#include "trilith/wire/token.h"

#include "trilith/base/error.h"

const struct failure *failure_of_refusal(enum refusal refusal)
{
    static const struct failure table[] = {
#define REFUSAL_ROW(name, status_, code_, message_) \
    [name] = {.status = status_, .code = code_, .message = message_},
        REFUSAL_LIST(REFUSAL_ROW)
#undef REFUSAL_ROW
    };
    TL_ASSERT(refusal > REFUSAL_NONE && refusal < REFUSALS_COUNT);
    return &table[refusal];
}

/* Errors that should not occur are returned as 500 with outcome "unknown". */
const struct failure *failure_of_err(enum tl_err err)
{
    static const struct {
        enum tl_err err;
        struct failure failure;
    } table[] = {
        {TL_ERR_FULL,
         {429, "overloaded", "this node or the leader is overloaded; retry later", false}},
        {TL_ERR_STALLED,
         {503, "stalled", "the leader's disk cannot keep up with the writes; retry later", false}},
        {TL_ERR_NO_LEADER, {503, "no_leader", "no leader is known", false}},
        {TL_ERR_NOT_LEADER, {503, "no_leader", "the leader has changed", false}},
        {TL_ERR_NO_QUORUM,
         {503, "no_quorum", "a majority of the replicas is not reachable", false}},
        {TL_ERR_STARTING, {503, "starting", "this node is starting", false}},
        {TL_ERR_STOPPING, {503, "stopping", "this node is stopping", false}},
        {TL_ERR_DIVERGED,
         {503, "diverged", "this node's data differs from that of most replicas", false}},
        {TL_ERR_DAMAGED,
         {503, "damaged", "the request needs a damaged table, and no intact replica is available",
          false}},
        {TL_ERR_OTHER_CLUSTER,
         {503, "other_cluster", "another cluster claims this node's address; see /readyz", false}},
        {TL_ERR_LOCKED,
         {503, "locked", "a transaction across tablets has locked a key, and has not ended in time",
          false}},
        {TL_ERR_BUSY, {503, "busy", "another change is in progress", false}},
        {TL_ERR_STALE,
         {409, "stale", "the request is based on an outdated state of the cluster", false}},
        {TL_ERR_OUT_OF_ORDER, {409, "out_of_order", "the part is out of order", false}},
        {TL_ERR_REPLACED,
         {503, "replaced", "a new leader has replaced the write in the log; retry the request",
          false}},
        {TL_ERR_TIMEOUT,
         {503, "timeout", "the request was not executed within the request timeout", false}},
        {TL_ERR_CANCELED, {503, "canceled", "the request was canceled", false}},
        {TL_ERR_NO_SPACE,
         {507, "disk_full", "the file system of the leader, or of too many voters, is nearly full",
          false}},
        {TL_ERR_MAP_FULL,
         {507, "map_full", "the table has reached --map-size on the leader, or on too many voters",
          false}},
        {TL_ERR_AHEAD,
         {400, "causal_token_ahead",
          "Trilith-Causal-Token is more than 10 s ahead of the cluster's time", false}},
        {TL_ERR_INVALID, {400, "refused", "the leader has refused the command as invalid", false}},
        {TL_ERR_NOT_FOUND, {404, "no_group", "this node has no such group", false}},
        {TL_ERR_COMPACTED,
         {410, "compacted", "the index is below the first entry that the log still has", false}},
        {TL_ERR_CORRUPT, {500, "log_damaged", "a log record is damaged", false}},
        {TL_ERR_UNKNOWN,
         {504, "unknown", "the request may have been executed, or may still be executed", true}},
    };
    static const struct failure internal = {500, "internal", "an internal error has occurred",
                                            true};
    TL_ASSERT(err != TL_OK);
    for (size_t i = 0; i < TL_COUNT_OF(table); i++) {
        if (table[i].err == err) return &table[i].failure;
    }
    return &internal;
}

const struct failure *failure_of_outcome(enum kv_status status)
{
    static const struct failure table[] = {
        [KV_NOT_FOUND] = {404, "not_found", "the key does not exist", false},
        [KV_CONDITION_FAILED] = {412, "condition_failed", "the condition does not hold", false},
        [KV_NOT_INTEGER] = {409, "not_integer", "the value is not an integer", false},
        [KV_OVERFLOW] = {409, "overflow", "the sum does not fit in 64 bits", false},
        [KV_TOO_LARGE] = {413, "value_too_large",
                          "the value would become larger than --max-value-size", false},
        [KV_NOT_LIST] = {409, "not_list",
                         "the stored value is not a list to which this element can be appended",
                         false},
        [KV_KEY_REUSED] = {409, "idempotency_key_reused",
                           "this Idempotency-Key was already used for a different request", false},
        [KV_TOO_MANY_RECORDS] = {429, "too_many_idempotency_keys",
                                 "the limit of idempotency records is reached; retry later, or use "
                                 "a session with Trilith-Sequence",
                                 false},
        [KV_STALE_SEQUENCE] =
            {409, "stale_sequence",
             "the session has already executed a request with a higher Trilith-Sequence", true},
        [KV_SESSION_COPIED] =
            {409, "session_copied",
             "another process has used this Trilith-Sequence; repeat the write in a new session",
             false},
        [KV_READ_ONLY] = {409, "read_only", "the cluster is read-only", false},
        [KV_TXN_TOO_LARGE] = {413, "txn_too_large",
                              "the transaction would write and return more than 4 MiB", false},
        [KV_NO_LEASE] = {404, "no_lease", "the lease does not exist, has expired or was revoked",
                         false},
        [KV_NOT_OWNER] = {403, "forbidden", "the lease was granted to another token", false},
    };
    TL_ASSERT((size_t)status < TL_COUNT_OF(table) && !kv_status_is_internal(status));
    return table[status].code != NULL ? &table[status] : NULL;
}

const char *status_reason(int status)
{
    switch (status) {
    case 200:
        return "OK";
    case 201:
        return "Created";
    case 202:
        return "Accepted";
    case 204:
        return "No Content";
    case 302:
        return "Found";
    case 304:
        return "Not Modified";
    case 400:
        return "Bad Request";
    case 401:
        return "Unauthorized";
    case 403:
        return "Forbidden";
    case 404:
        return "Not Found";
    case 405:
        return "Method Not Allowed";
    case 409:
        return "Conflict";
    case 410:
        return "Gone";
    case 412:
        return "Precondition Failed";
    case 413:
        return "Payload Too Large";
    case 414:
        return "URI Too Long";
    case 415:
        return "Unsupported Media Type";
    case 421:
        return "Misdirected Request";
    case 429:
        return "Too Many Requests";
    case 500:
        return "Internal Server Error";
    case 501:
        return "Not Implemented";
    case 503:
        return "Service Unavailable";
    case 504:
        return "Gateway Timeout";
    case 507:
        return "Insufficient Storage";
    default:
        return "Unknown";
    }
}
