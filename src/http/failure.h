/* failure.h - the one table that gives errors and outcomes their HTTP status, code and text.
 *
 * Role:       The answers to requests that did not succeed, with the outcome: whether the request
 *             may have been executed. Only this table assigns statuses to codes.
 * Thread:     pure.
 */

#ifndef TL_HTTP_FAILURE_H
#define TL_HTTP_FAILURE_H

#include "trilith/command.h"

struct failure {
    int status;
    const char *code;    /* of the error JSON: a word clients may switch on */
    const char *message; /* a sentence; needs no JSON escaping */
    bool is_unknown;     /* outcome "unknown": it may have been executed */
};

/* Requests that the HTTP layer refuses without the node. X(name, status, code, message) */
#define REFUSAL_LIST(X)                                                                            \
    X(REFUSAL_ROUTE, 404, "no_route", "no resource has this path")                                 \
    X(REFUSAL_HEAD_LINE, 400, "bad_request",                                                       \
      "a line of the request's head continues the one before it, or does not end with CR LF")      \
    X(REFUSAL_HEAD_LENGTH, 400, "bad_request", "the length of the body is given more than once")   \
    X(REFUSAL_HEAD_LARGE, 400, "bad_request", "the request's head has more than 64 KiB")           \
    X(REFUSAL_CHUNKS, 400, "bad_request", "the chunks of the body are malformed")                  \
    X(REFUSAL_HOST, 400, "bad_request", "a request has one Host header")                           \
    X(REFUSAL_METHOD, 405, "method_not_allowed", "the resource does not have this method")         \
    X(REFUSAL_ESCAPE, 400, "bad_request", "the path holds a bad percent escape")                   \
    X(REFUSAL_KEY_EMPTY, 400, "bad_request", "the key is empty")                                   \
    X(REFUSAL_KEY_LONG, 414, "key_too_long", "a key has at most 480 bytes")                        \
    X(REFUSAL_QUERY, 400, "bad_request", "a query parameter is unknown, repeated or malformed")    \
    X(REFUSAL_OP, 400, "bad_request", "op is append or incr; by is an integer and for incr")       \
    X(REFUSAL_BODY, 400, "bad_request", "this request takes no body")                              \
    X(REFUSAL_CONSISTENCY, 400, "bad_request",                                                     \
      "consistency is linearizable, causal or local, and given once")                              \
    X(REFUSAL_CONDITION, 400, "bad_request",                                                       \
      "one condition: If-Match with a quoted revision or *, or If-None-Match with *")              \
    X(REFUSAL_IDEMPOTENCY_KEY, 400, "bad_request", "one Idempotency-Key of 1 to 64 bytes")         \
    X(REFUSAL_TOKEN, 400, "bad_request", "Trilith-Token is not a token of this cluster")           \
    X(REFUSAL_JSON, 400, "invalid_json", "the body is not JSON but its Content-Type says so")      \
    X(REFUSAL_JSON_ELEMENT, 400, "invalid_json",                                                   \
      "the value to append is not JSON with at most 2,047 levels of nesting")                      \
    X(REFUSAL_CONTENT_TYPE, 415, "unsupported_media_type",                                         \
      "Content-Type is not type/subtype of at most 255 bytes, or there are several")               \
    X(REFUSAL_CONTENT_ENCODING, 415, "unsupported_media_type", "Content-Encoding is not served")   \
    X(REFUSAL_MEMBER, 400, "bad_request", "the body is a JSON object that holds an address alone") \
    X(REFUSAL_LEADER, 400, "bad_request",                                                          \
      "the body is a JSON object that may hold a group's number and a member's address")           \
    X(REFUSAL_RESHARD, 400, "bad_request",                                                         \
      "the body is a JSON object that holds shards alone, their number: 1 to 24")                  \
    X(REFUSAL_GROUP, 404, "no_group", "this node has no such group")                               \
    X(REFUSAL_ADDRESS, 400, "bad_request", "a member is named HOST:PORT or HOST:PORT/PEERPORT")    \
    X(REFUSAL_NO_MEMBER, 404, "unknown_member", "no member has this address")                      \
    X(REFUSAL_PEER_PORT, 400, "bad_request",                                                       \
      "the port + 10000 is no port: name the peer port, HOST:PORT/PEERPORT")                       \
    X(REFUSAL_VALUE_LARGE, 413, "value_too_large", "the value is over --max-value-size")           \
    X(REFUSAL_BODY_LARGE, 413, "body_too_large", "the body is larger than the resource takes")     \
    X(REFUSAL_LIMIT, 400, "bad_request", "limit is 1 to 1000, and not for counts")                 \
    X(REFUSAL_TXN_LARGE, 413, "txn_too_large", "a transaction has at most 1 MiB")                  \
    X(REFUSAL_TXN_CONDITION, 400, "bad_request",                                                   \
      "the conditions of a transaction stand in its body")                                         \
    X(REFUSAL_CROSS_SHARD, 409, "cross_shard",                                                     \
      "the keys are in several tablets: only keys with the same {tag} are certainly in one")       \
    X(REFUSAL_FAULTS_OFF, 403, "fault_injection_off",                                              \
      "this node was started without --enable-fault-injection")                                    \
    X(REFUSAL_FAULT, 404, "not_found", "Does not exist")                                           \
    X(REFUSAL_FAULT_NODE, 400, "bad_request",                                                      \
      "the body is a JSON object that holds alone: to, the address or port of a node")             \
    X(REFUSAL_FAULT_PAUSE, 400, "bad_request",                                                     \
      "the body is a JSON object that holds alone: ms, a whole number from 0 to 60000")            \
    X(REFUSAL_FAULT_SLOW, 400, "bad_request",                                                      \
      "the body is a JSON object that holds alone: ms, a whole number from 0 to 5000")             \
    X(REFUSAL_FAULT_FULL, 400, "bad_request",                                                      \
      "the body is a JSON object that holds alone: on, true or false")                             \
    X(REFUSAL_NODE_UNKNOWN, 404, "unknown_node", "no other node has this address or port")         \
    X(REFUSAL_NODE_AMBIGUOUS, 409, "ambiguous_node",                                               \
      "several nodes have this port: name one by its address")                                     \
    X(REFUSAL_LINKS, 409, "too_many_links", "too many links are broken: fix one first")

enum refusal {
#define REFUSAL_ENUM(name, status, code, message) name,
    REFUSAL_LIST(REFUSAL_ENUM)
#undef REFUSAL_ENUM
        REFUSALS_COUNT
};

const struct failure *failure_of_refusal(enum refusal refusal);

/* Of node_write(), node_read() and their callbacks. Never NULL; err != TL_OK. */
const struct failure *failure_of_err(enum tl_err err);

/* Of a decided write: NULL for those that succeeded. */
const struct failure *failure_of_outcome(enum kv_status status);

/* The reason phrase of every status this server sends. */
const char *status_reason(int status);

#endif
