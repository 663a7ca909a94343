/* router.h - passes each request to its handler.
 *
 * Role:       This is the entry point for every protocol. It also denies requests whose caller
 *             lacks what the route needs (docs/security.md).
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_ROUTER_H
#define TL_HTTP_ROUTER_H

#include "../etcd/etcd.h"
#include "../overview/overview.h"

/* Serves an exchange after exchange_init(). The response follows now or later. */
void router_serve(struct exchange *exchange);
/* Responds to a request that the protocol refuses, in the form that its resource has for errors. */
void router_refuse(struct exchange *exchange, const struct failure *failure);
/* Returns whether the resource reads its body while that arrives. A protocol with peek() then
 * serves the request after its head, with an empty body. */
bool router_streams_body(struct bytes target);
/* Returns the largest body that the resource with this request target accepts. */
size_t router_body_bytes_max(const struct http_server *server, struct bytes target);
/* Returns the path of each route in turn, and NULL after the last one. Tests use the list. */
const char *router_path_at(size_t index);

/* ---- browser.c ---- */

/* Returns whether a browser has sent the request for a page of another origin. */
bool browser_is_foreign(const struct exchange *exchange);
/* Returns whether the request has a header that browsers send, and probes and scrapers do not. */
bool browser_is_evident(const struct exchange *exchange);
/* Returns whether the Host header is a name that an attacker cannot point at this node. */
bool browser_knows_host(const struct exchange *exchange);

#endif
