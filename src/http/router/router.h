/* router.h - passes each request to its handler.
 *
 * Role:       This is the entry point for every protocol. It also denies requests whose caller
 *             lacks the rights that the route needs (docs/tokens.md).
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_ROUTER_H
#define TL_HTTP_ROUTER_H

#include "../etcd/etcd.h"
#include "../overview/overview.h"

/* Serves an exchange after exchange_init(). The response follows now or later. */
void router_serve(struct exchange *exchange);
/* Responds to a request that the protocol refuses, in the error format of the requested
 * resource. */
void router_refuse(struct exchange *exchange, const struct failure *failure);
/* Returns whether the resource reads its request body as a stream. A protocol with peek() then
 * serves the request as soon as its headers have arrived, with an empty body. */
bool router_streams_body(const struct http_request *request);
/* Returns whether a request target is a health check, which is served without TLS. */
bool router_is_health_check(struct bytes target);
/* Returns the largest body that the resource with this request target accepts. */
size_t router_body_bytes_max(const struct http_server *server, struct bytes target);
/* Returns the path of the route with this index, or NULL after the last route. Tests use this
 * list. */
const char *router_path_at(size_t index);

/* ---- browser.c ---- */

/* Returns whether a browser has sent the request on behalf of a page of another origin. */
bool browser_is_foreign(const struct exchange *exchange);
/* Returns whether a browser may have sent the request, whatever its page did to the headers. */
bool browser_is_detected(const struct exchange *exchange);
/* Returns whether the Host header is a name that an attacker cannot make resolve to this node. */
bool browser_knows_host(const struct exchange *exchange);

#endif
