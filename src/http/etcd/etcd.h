/* etcd.h - etcd's API, over gRPC and over its JSON gateway (docs/etcd.md).
 *
 * Role:       Declares what the router needs. call.h declares what the files of this folder share.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_ETCD_H
#define TL_HTTP_ETCD_H

#include "../compat/compat.h"

/* The maximum size of a body for a --max-request-size. JSON is larger than protobuf, because of
 * base64. */
#define ETCD_BODY_BYTES(request_bytes) ((request_bytes) / 3 * 4 + HTTP_BODY_OVERHEAD_BYTES)

void etcd_serve(struct exchange *exchange);
void etcd_version_serve(struct exchange *exchange);
void etcd_health_serve(struct exchange *exchange);

/* Reports the revision of one large Range to the node, and of the next in the following turn. A
 * list whose client does not read falls back in the history without reading it. */
void lists_on_turn(struct http_server *server);

/* Names the elements of counters->etcd_methods. */
void etcd_counters_init(struct http_counters *counters);
/* Counts the start of a call, before its caller is checked. Unknown methods are not counted. */
void etcd_count_start(struct exchange *exchange);

/* Responds with the etcd error that corresponds to the failure. */
void etcd_respond_failure(struct exchange *exchange, const struct failure *failure);
/* Returns whether the request is a gRPC call. No browser can send such a request. */
bool etcd_is_grpc(const struct exchange *exchange);
/* Returns whether the path is that of a gRPC call that is implemented. */
bool etcd_has_grpc_call(struct bytes path);
/* Returns whether the path is that of a call of gRPC's service Health. */
bool etcd_is_health_check(struct bytes path);
/* Returns whether the call belongs to the service Auth, which uses only group 0. */
bool etcd_is_auth(const struct exchange *exchange);
/* Returns whether the call of a refused caller is served all the same, because its handler reports
 * this refusal in the stream. */
bool etcd_reports_refusal(const struct exchange *exchange, enum refusal refusal);
/* Returns whether the request is a RangeStream. Go's client does not repeat that call on another
 * node, so it waits for a leader where other calls are refused. */
bool etcd_is_never_repeated(const struct exchange *exchange);
/* Returns whether the request is a Snapshot that must not get GRPC_UNAVAILABLE. Go's client would
 * repeat it without a limit, which helps only while the node starts or stops. */
bool etcd_must_fail_finally(const struct exchange *exchange);
/* Returns whether the call needs no token. An unknown gRPC call needs none to get its error. */
bool etcd_is_public(const struct exchange *exchange);
/* Returns whether an HTTP/2 request is a gRPC call that is served before its body has ended. */
bool etcd_streams_body(const struct http_request *request, struct bytes path);

#endif
